/// Scheduled backups in an object store, and restores that do not come to their end.
module Regatta.EndToEnd.Tests.BackupTests

open System
open System.Diagnostics
open System.IO
open System.Net.Http
open System.Text.RegularExpressions
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Regatta.Protocol.Channels
open Regatta.Protocol.V1
open Regatta.Protocol.V1Ext
open Regatta.Testing
open Regatta.Testing.Nodes

/// Directories of groups that a node has on its disk.
let private groupDirectories (data: string) = DirectoryInfo(Path.Combine(data, "tables")).GetDirectories() |> Array.map _.Name |> Array.sort

let private until (condition: unit -> bool) =
    task {
        while not (condition ()) do
            do! Task.Delay(Readers.retryDelay, TimeProvider.System)
    }

/// Begins to restore a table under another name, up to the node's first question.
let private beginRestore (channels: ChannelSet) name =
    task {
        let backup = Backup.BackupClient channels.Current.Invoker
        use copy = backup.Copy()
        do! copy.RequestStream.WriteAsync(CopyRequest(Table = Launch.table))
        let! _ = copy.ResponseStream.MoveNext CancellationToken.None
        let restore = backup.Restore()
        do! restore.RequestStream.WriteAsync(RestoreRequest(Table = RestoreTable(Name = name, Files = copy.ResponseStream.Current.Files)))
        let! _ = restore.ResponseStream.MoveNext CancellationToken.None
        Expect.isNotNull restore.ResponseStream.Current.Part "it asks for a part of a file"
        return restore
    }

let private unfinished =
    taskCase "a restore that its client or its node leaves changes nothing, and its files go" (fun () ->
        task {
            use scratch = new TempDirectory()
            use ports = Ports.Take()
            let data = scratch.PathOf "node"
            let start = Launch.leader data ports []
            let mutable before = [||]

            let run (body: NodeProcess -> ChannelSet -> Task<unit>) =
                task {
                    use! node = Rounds.startReady start
                    use client = Rounds.client ports
                    use channels = Channels.create ports.Clients None
                    let! _ = client.Put("key", "value")
                    before <- groupDirectories data
                    do! body node channels
                }

            do!
                run (fun _ channels ->
                    task {
                        let! restore = beginRestore channels "copy"
                        Expect.equal (groupDirectories data).Length (before.Length + 1) "the new table's group"
                        restore.Dispose()
                        do! until (fun () -> groupDirectories data = before)
                    })

            do!
                run (fun node channels ->
                    task {
                        let! _ = beginRestore channels "copy"
                        do! node.Kill()
                    })

            do!
                run (fun _ channels ->
                    task {
                        let! tables = Tables.TablesClient(channels.Current.Invoker).ListAsync(ListTablesRequest()).ResponseAsync
                        Expect.equal [ for table in tables.Tables -> table.Name ] [ Launch.table ] "tables"
                        do! until (fun () -> (groupDirectories data).Length = 2)
                        // The name is free.
                        use! _ = beginRestore channels "copy"
                        ()
                    })
        })

let private refusals =
    taskCase "a restore is refused without the tables token, and if it names a huge file" (fun () ->
        task {
            use scratch = new TempDirectory()
            use ports = Ports.Take()
            use! node = Rounds.startReady (Launch.leader (scratch.PathOf "node") ports [ "--tables.token"; "secret" ])
            use channels = Channels.create ports.Clients None
            let none = ByteString.CopyFrom(Array.zeroCreate<byte> 16)

            let restore (bytes: uint64) (headers: Metadata) =
                task {
                    use call = Backup.BackupClient(channels.Current.Invoker).Restore headers
                    let files = TableFiles(HistoryId = none, ChainHash = none, Incarnation = 5UL, Revision = 1UL)
                    files.FormatVersion <- Regatta.Core.StorageVersion.Current
                    files.Files.Add(TableFile(Name = "000001.sst", Bytes = bytes, Hash = none))

                    do!
                        call.RequestStream.WriteAsync(
                            RestoreRequest(Table = RestoreTable(Name = Launch.table, Replace = true, Files = files))
                        )

                    try
                        let! _ = call.ResponseStream.MoveNext CancellationToken.None
                        return failtest "the node asks for the file"
                    with :? RpcException as e ->
                        return e.StatusCode
                }

            let token = Metadata()
            token.Add("authorization", "Bearer secret")
            let! unknown = restore 1UL (Metadata())
            let! absurd = restore (1UL <<< 62) token
            let! tooLarge = restore (1UL <<< 40) token

            Expect.equal
                [ unknown; absurd; tooLarge ]
                [ StatusCode.Unauthenticated; StatusCode.InvalidArgument; StatusCode.Unavailable ]
                "refused"

            Expect.isFalse node.HasExited "the node goes on"
        })

/// An S3 server in a process of its own, with a bucket "backups"; what its clients need to know.
let private startObjectStore (scratch: TempDirectory) =
    task {
        Machine.needsCommand "an object store" "npm"

        Machine.runOrFail "npm" [ "install"; "--silent"; "--no-fund"; "--no-audit"; "--prefix"; scratch.Path; "s3rver@3.7.1" ]
        |> ignore

        let arguments =
            [ scratch.PathOf "node_modules/s3rver/bin/s3rver.js"
              "--port"
              "0"
              "--address"
              "127.0.0.1"
              "--directory"
              scratch.Path ]

        let server =
            match
                Process.Start(ProcessStartInfo("node", arguments @ [ "--configure-bucket"; "backups" ], RedirectStandardOutput = true))
            with
            | null -> failtest "the object store did not start"
            | started -> started

        let port = TaskCompletionSource<string>(TaskCreationOptions.RunContinuationsAsynchronously)

        server.OutputDataReceived.Add(fun line ->
            if isNull line.Data then port.TrySetException(EndOfStreamException "the object store ended") |> ignore

            let regexMatch = Regex.Match(string line.Data, @"listening on .*:(\d+)")

            if regexMatch.Success then port.TrySetResult regexMatch.Groups[1].Value |> ignore)

        server.BeginOutputReadLine()
        let! port = port.Task

        return server, [ "env"; $"AWS_ENDPOINT_URL=http://127.0.0.1:{port}"; "AWS_ACCESS_KEY_ID=S3RVER"; "AWS_SECRET_ACCESS_KEY=S3RVER" ]
    }

let private scheduled =
    taskCase "a node makes backups in an object store regularly, and tables are restored from them" (fun () ->
        task {
            use scratch = new TempDirectory()
            let! server, environment = startObjectStore scratch

            try
                use ports = Ports.Take()
                let location = "s3://backups/some/site"
                let options = [ "--backup.storage"; location; "--backup.interval"; "1s"; "--backup.keep"; "2" ]
                let start = Launch.leader (scratch.PathOf "node") ports options
                use! node = Rounds.startReady { start with Prefix = environment }
                use client = Rounds.client ports
                let values = [ "value"; "another" ]
                let! _ = client.Put("key", values[0])

                let regatta arguments =
                    let endpoints = [ "--endpoints"; $"127.0.0.1:{ports.Clients}"; "--output"; "simple" ]
                    Machine.runOrFail "env" (List.tail environment @ [ Build.regatta ] @ arguments @ endpoints)

                /// Ids of the backups, and the revisions of the table in them.
                let listBackups () =
                    [ for line in regatta([ "backup"; "list"; location ]).Split('\n', StringSplitOptions.RemoveEmptyEntries) do
                          let fields = line.Split '\t'
                          fields[0], int fields[2] ]

                let until (condition: (string * int) list -> bool) =
                    while not (condition (listBackups ())) do
                        if node.HasExited then node.Fail "the node ended"

                do until (List.exists (fun (_, revision) -> revision = 1))
                let! _ = client.Put("key", values[1])
                do until (List.exists (fun (_, revision) -> revision = 2))
                use http = new HttpClient()
                let! metrics = http.GetStringAsync $"http://127.0.0.1:{ports.Rest}/metrics"
                Expect.isTrue (Regex.IsMatch(metrics, @"^regatta_backup_age_seconds \d", RegexOptions.Multiline)) metrics
                do! node.Kill()

                // The site is built again with the same options: its empty tables must not become the newest backup.
                use! other = Rounds.startReady { Launch.leader (scratch.PathOf "other") ports options with Prefix = environment }

                while not (other.Output.Contains("has the backups of another deployment", StringComparison.Ordinal)) do
                    if other.HasExited then other.Fail "the node ended"
                    do! Task.Delay(Readers.retryDelay, TimeProvider.System)

                let retained = listBackups ()
                Expect.isLessThanOrEqual retained.Length 3 "the backups to keep, and one more"
                let id, revision = List.head retained
                regatta [ "backup"; "restore"; location; "--backup"; id; "--replace"; "--yes" ] |> ignore
                Expect.equal (regatta [ "kv"; "get"; "key" ]) (values[revision - 1] + "\n") "what was restored"

                let verify () = regatta [ "backup"; "verify"; location ] |> ignore
                verify ()

                for path in Directory.GetFiles(scratch.PathOf "backups/some/site/files", "*_object") do
                    File.WriteAllBytes(path, File.ReadAllBytes path |> Array.mapi (fun at byte -> if at = 9 then byte ^^^ 1uy else byte))

                Expect.stringContains (Expect.throwsC verify _.Message) "failed verification" "after flipped bits in the object store"
            finally
                server.Kill()
                server.Dispose()
        })

let private role =
    taskCase "with a web identity, the command asks the token service for its role" (fun () ->
        task {
            use scratch = new TempDirectory()
            use service = new Net.Sockets.TcpListener(Net.IPAddress.Loopback, 0)
            service.Start()
            File.WriteAllText(scratch.PathOf "token", "token")

            let environment =
                [ $"AWS_ENDPOINT_URL=http://{service.LocalEndpoint}"
                  "AWS_REGION=us-east-1"
                  "AWS_ROLE_ARN=arn:aws:iam::123456789012:role/backups"
                  $"""AWS_WEB_IDENTITY_TOKEN_FILE={scratch.PathOf "token"}""" ]

            use _command =
                new BackgroundProcess("env", "-uAWS_ACCESS_KEY_ID" :: environment @ [ Build.regatta; "backup"; "list"; "s3://backups" ])

            use! caller = service.AcceptTcpClientAsync().WaitAsync(TimeSpan.FromMinutes 1.)
            use request = new StreamReader(caller.GetStream())
            let! line = request.ReadLineAsync()
            Expect.equal (string line) "POST / HTTP/1.1" "the first request, which is not for the bucket"
        })

let tests = testList "backups" [ role; unfinished; refusals; scheduled ]
