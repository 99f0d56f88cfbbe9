/// Streams that outlast the token with which they began, at a real node.
module ClientTokenRenewalTests

open System
open System.Linq
open System.Net.Http
open System.Text.RegularExpressions
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Grpc.Net.Client
open Regatta.Client
open Regatta.Protocol.V1
open Regatta.Protocol.V1Ext
open Regatta.Testing.Sites
open ClientCalls

let private keyCount = 20
let private allKeys = RangeRequest(Table = table, Key = ByteString.CopyFrom 0uy, RangeEnd = ByteString.CopyFrom 0uy)

let private connectAs (node: Node) (source: unit -> string) =
    new RegattaClient(
        ClientOptions(Endpoints = ClientOptions.Of(node.Endpoint).Endpoints, Timeout = longTimeout, TokenSource = Func<string> source)
    )

let private runAs (token: string) (node: Node) (line: string) = node.Run $"{line} --token={token}"

/// A node with the administrators root and guest, and more keys than the buffers of a stream hold. Returns root's token and two of guest.
let private start (fleet: Fleet) =
    task {
        let! node = fleet.Leader()
        let! root = node.Run "access token create root" |> output
        do! runAll (runAs root node) [ "access grant root * admin"; "access grant guest * admin" ]
        let! first = runAs root node "access token create guest" |> output
        let! second = runAs root node "access token create guest" |> output
        use client = connectAs node (fun () -> root)

        for i in 1..keyCount do
            let! _ = client.Kv.PutAsync(put $"k{i}" (String('x', 1_000_000)), noCancellation)
            ()

        return node, root, first, second
    }

let private statusOfTransfer (transfer: Task) =
    task {
        try
            do! transfer
            return StatusCode.OK
        with :? RegattaException as e ->
            return e.Status
    }

/// Starts an export, a restore and a replacement, which wait in the middle until `resumed`. Returns their statuses to come.
let private startTransfers (client: RegattaClient) (backup: TableFiles * byte array list) (resumed: Task) =
    task {
        let exporting, restoring, replacing = TaskCompletionSource(), TaskCompletionSource(), TaskCompletionSource()

        let pause (started: TaskCompletionSource) =
            started.TrySetResult() |> ignore
            resumed

        let export =
            task {
                use pages = client.Kv.IterateAsync(allKeys, noCancellation).GetAsyncEnumerator()
                let mutable count = 0

                while! pages.MoveNextAsync() do
                    count <- count + pages.Current.Kvs.Count
                    do! pause exporting

                Expect.equal count keyCount "exported keys"
            }

        let read (part: FilePart) _ =
            task {
                do! pause restoring
                return ReadOnlyMemory((snd backup)[int part.File], int part.Offset, int part.Count)
            }

        let nextRecord (key: string) _ =
            ValueTask<ReplaceRecord>(
                task {
                    do! pause replacing
                    return ReplaceRecord(Key = bytes key)
                }
            )

        let restore = client.Backups.RestoreAsync(RestoreTable(Name = "restored", Files = fst backup), read, noCancellation)

        let records =
            [ "a" ].ToAsyncEnumerable().Select(Func<string, Threading.CancellationToken, ValueTask<ReplaceRecord>> nextRecord)

        let replace = client.Backups.ReplaceAsync(ReplaceTable(Name = "replaced"), records, noCancellation)
        do! Task.WhenAll(exporting.Task, restoring.Task, replacing.Task).WaitAsync longTimeout
        return Task.WhenAll [ statusOfTransfer export; statusOfTransfer restore; statusOfTransfer replace ]
    }

let private backUp (client: RegattaClient) =
    task {
        use! copy = client.Backups.CopyAsync("default", noCancellation)
        let contents = ResizeArray()

        for index, file in Seq.indexed copy.Files.Files do
            let content = ResizeArray<byte>()

            while uint64 content.Count < file.Bytes do
                let count = min (file.Bytes - uint64 content.Count) 65_536UL

                let! data =
                    copy.ReadAsync(FilePart(File = uint32 index, Offset = uint64 content.Count, Count = uint32 count), noCancellation)

                content.AddRange(data.ToArray())

            contents.Add(content.ToArray())

        return copy.Files, List.ofSeq contents
    }

let private untilRenewed (node: Node) (token: string) (count: int) =
    until $"{count} streams are renewed" (fun () ->
        task {
            use http = new HttpClient(new SocketsHttpHandler(UseProxy = false))
            http.DefaultRequestHeaders.Add("authorization", $"Bearer {token}")
            let! metrics = http.GetStringAsync $"{node.Rest}/metrics"
            return Regex.IsMatch(metrics, $"handled_total(?=.*\"RenewStream\")(?=.*\"OK\").* {count}\n")
        })

type private Token =
    | First
    | Second

/// The transfers begin with guest's first token, and their client changes to `current`. Then all tokens but `kept` are deleted.
let private transfers name (current: Token) (kept: Token) (expected: StatusCode) =
    onRealNodes $"an export, a restore and a replacement %s{name}" (fun fleet ->
        task {
            let! node, root, first, second = start fleet
            let textOf token = if token = First then first else second
            let token = ref First
            use client = connectAs node (fun () -> textOf token.Value)
            let! backup = backUp client
            let resumed = TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)
            let! running = startTransfers client backup resumed.Task
            token.Value <- current
            if current = Second then do! untilRenewed node root 3
            do! runAs (textOf kept) node "access token delete guest" |> succeeds
            resumed.SetResult()
            let! statuses = running
            Expect.allEqual statuses expected "the statuses"
        })

let private strangers =
    onRealNodes "only a valid token of the same user, together with the stream's id, renews a stream" (fun fleet ->
        task {
            let! node, root, first, second = start fleet
            use channel = GrpcChannel.ForAddress($"http://{node.Endpoint}", GrpcChannelOptions(MaxReceiveMessageSize = Nullable()))

            let headersOf (token: string) =
                let headers = Metadata()
                headers.Add("authorization", $"Bearer {token}")
                headers

            let renew (token: string) (id: string) =
                statusOf (Access.AccessClient(channel).RenewStreamAsync(RenewStreamRequest(StreamId = id), headersOf token).ResponseAsync)

            let headers = headersOf first
            headers.Add("regatta-stream-id", "secret")
            use call = KV.KVClient(channel).IterateRange(allKeys, headers)
            let! _ = call.ResponseStream.MoveNext noCancellation
            let! refusals = Task.WhenAll [ renew root "secret"; renew second "guess"; renew "invented" "secret" ]
            Expect.equal refusals [| StatusCode.NotFound; StatusCode.NotFound; StatusCode.Unauthenticated |] "the renewals"
            do! runAs second node "access token delete guest" |> succeeds
            let! ending = statusOf (call.ResponseStream.ReadAllAsync().CountAsync().AsTask())
            Expect.equal ending StatusCode.Unauthenticated "the stream"
            let! late = renew second "secret"
            Expect.equal late StatusCode.NotFound "a renewal after the end of the stream"
        })

let all =
    testList
        "renewed tokens"
        [ transfers "outlast their first token" Second Second StatusCode.OK
          transfers "end with their token if it is not renewed" First Second StatusCode.Unauthenticated
          transfers "end with their renewed token" Second First StatusCode.Unauthenticated
          strangers ]
