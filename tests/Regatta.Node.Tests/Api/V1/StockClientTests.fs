/// What a generated client with gRPC's default limits relies on.
module Regatta.Node.Tests.StockClientTests

open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol.Mvcc
open Regatta.Protocol.V1

let private t = Bytes.text "t"
let private defaultLimit = 4 <<< 20
let private all () = RangeRequest(Table = t, Key = Bytes.zero, RangeEnd = Bytes.zero)
let private case options name body = Nodes.test name (fun () -> Nodes.using (("tables.names", "t") :: options) body)
let private get (key: string) = RequestOp(RequestRange = RequestOp.Types.Range(Key = Bytes.text key))

let private put (size: int) (key: string) = RequestOp(RequestPut = RequestOp.Types.Put(Key = Bytes.text key, Value = Bytes.ofLength size))

let private txn (node: RunningNode) (operations: RequestOp list) =
    let request = TxnRequest(Table = t)
    request.Success.AddRange operations
    node.Clients.Kv.TxnAsync(request).ResponseAsync

/// Reads the messages of a watch of all keys, up to the end of a revision.
let private watch (node: RunningNode) (create: CreateWatch) (through: uint64) =
    task {
        use call = node.Clients.Kv.Watch()
        let request = CreateWatch(create, WatchId = 1L, Table = t, Key = Bytes.zero, RangeEnd = Bytes.zero)
        do! call.RequestStream.WriteAsync(WatchRequest(Create = request))
        let messages = ResizeArray<WatchResponse>()
        let isLast (message: WatchResponse) = not (isNull message.End) || (not message.More && message.Header.Revision >= through)

        while messages.Count = 0 || not (isLast (Seq.last messages)) do
            let! _ = call.ResponseStream.MoveNext()
            messages.Add call.ResponseStream.Current

        return List.ofSeq messages
    }

let private keysOf (messages: WatchResponse list) =
    [ for message in messages do
          for change in message.Events -> change.Kv.Key.ToStringUtf8() ]

let private replies =
    [ case [] "a transaction of many gets fits, and counts each key that exists" (fun node ->
          task {
              let large, small = [ for i in 1..20 -> $"large/{i}" ], [ for i in 1..9000 -> $"small/{i}" ]
              let! _ = txn node (List.map (put 200_000) large)
              let! _ = txn node (List.map (put 400) small)

              for write in [ []; [ put 1 "other" ] ] do
                  let! reply = txn node (List.map get (large @ small @ [ "missing" ]) @ write)
                  Expect.isLessThanOrEqual (reply.CalculateSize()) defaultLimit "the size"
                  let ranges = [ for response in Seq.take 9021 reply.Responses -> response.ResponseRange ]
                  Expect.all (List.take 9020 ranges) (fun range -> range.Count = 1L && range.More = (range.Kvs.Count = 0)) "existing keys"
                  Expect.equal ((List.last ranges).Count, (List.last ranges).More) (0L, false) "the missing key"
          })

      case [] "a transaction cuts its reads for its previous values, and then omits those that it has written itself" (fun node ->
          task {
              let! _ = txn node [ put 1_900_000 "a"; put 1_900_000 "b" ]
              let deleteAll = RequestOp.Types.DeleteRange(Key = Bytes.zero, RangeEnd = Bytes.zero, PrevKv = true)
              let! reply = txn node [ get "a"; put 2_000_000 "c"; RequestOp(RequestDeleteRange = deleteAll) ]
              Expect.isLessThanOrEqual (reply.CalculateSize()) defaultLimit "the size"
              let read = reply.Responses[0].ResponseRange
              Expect.equal (read.Kvs.Count, read.More, read.Count) (0, true, 1L) "the read"
              let previous = [ for pair in reply.Responses[2].ResponseDeleteRange.PrevKvs -> pair.Value.Length, pair.ValueOmitted ]
              Expect.equal previous [ 1_900_000, false; 1_900_000, false; 0, true ] "the previous values"
          })

      case [] "an event omits a previous value that does not fit, and gives its revision" (fun node ->
          task {
              for size in [ 2 <<< 20; 2 <<< 20; 1_000_000 ] do
                  do! txn node [ put size "k" ] :> Task

              let! messages = watch node (CreateWatch(StartRevision = 2UL, PrevKv = true)) 3UL
              Expect.all messages (fun message -> message.CalculateSize() <= defaultLimit) "the sizes"
              let previous = [ for change in messages |> Seq.collect _.Events -> change.PrevKv ]
              let described = [ for pair in previous -> pair.ModRevision, pair.Version, pair.Value.Length, pair.ValueOmitted ]
              Expect.equal described [ 1L, 0L, 0, true; 2L, 2L, 2 <<< 20, false ] "the previous values"
          }) ]

let private positions =
    [ case [] "a watch resumes after any message, also inside a revision, and marks the end of each revision once" (fun node ->
          task {
              let! listing = node.Clients.Kv.RangeAsync(all ())
              let! _ = txn node [ put 1 "a" ]
              let! _ = txn node (List.map (put 700_000) [ "b"; "c"; "d" ])
              let! _ = txn node [ put 1 "e" ]
              let! messages = watch node (CreateWatch(Position = listing.Position, RevisionInfo = true)) 3UL
              Expect.equal (keysOf messages) [ "a"; "b"; "c"; "d"; "e" ] "the keys"
              Expect.exists messages _.More "a revision is split"
              let revisions = messages |> Seq.collect _.Revisions |> List.ofSeq

              Expect.equal
                  [ for info in revisions do
                        if info.Complete then info.Revision ]
                  [ 1UL; 2UL; 3UL ]
                  "the ends"

              Expect.all revisions (fun info -> info.TimeMs > 0L) "the times"

              for count in 1 .. messages.Length - 1 do
                  let received, expected = List.splitAt count messages
                  let! rest = watch node (CreateWatch(Position = (List.last received).Position)) 3UL
                  Expect.equal (keysOf rest) (keysOf expected) $"after {count} messages"
          })

      case [] "a position that is malformed, of another table, or beside a revision is refused" (fun node ->
          task {
              let! _ = node.Clients.Tables.CreateAsync(CreateTableRequest(Name = "other"))
              let! other = node.Clients.Kv.RangeAsync(RangeRequest(all (), Table = Bytes.text "other"))

              for create, code in
                  [ CreateWatch(Position = "7"), StatusCode.InvalidArgument
                    CreateWatch(Position = other.Position, StartRevision = 1UL), StatusCode.InvalidArgument ] do
                  let! messages = watch node create 1UL
                  Expect.equal (enum messages.Head.End.Code) code messages.Head.End.Reason

              let! messages = watch node (CreateWatch(Position = other.Position)) 1UL
              Expect.stringContains messages.Head.End.Reason "id" "another table"
          }) ]

let private countKeys (node: RunningNode) (request: RangeRequest) =
    task {
        use call = node.Clients.Kv.IterateRange request
        let mutable count = 0

        while! call.ResponseStream.MoveNext() do
            count <- count + call.ResponseStream.Current.Kvs.Count

        return count
    }

let private crowds =
    [ case [ "limits.max-iterations", "2" ] "listers beyond the limit wait their turn beside a stalled one" (fun node ->
          task {
              for i in 1..30 do
                  do! txn node [ put 1_000_000 $"large/{i}"; put 100 $"small/{i}" ] :> Task

              use stalled = node.Clients.Kv.IterateRange(all ())
              let! _ = stalled.ResponseStream.MoveNext()
              let! counts = Task.WhenAll [ for _ in 1..40 -> countKeys node (RangeRequest(all (), Limit = 1L)) ]
              Expect.allEqual counts 1 "the keys of each lister"

              use second = node.Clients.Kv.IterateRange(all ())
              let! _ = second.ResponseStream.MoveNext()
              let! small = countKeys node (RangeRequest(all (), Key = Bytes.text "small/"))
              Expect.equal (small, node.Iterations.OpenCount) (30, 2) "a small listing needs no turn"
          }) ]

let tests = testList "stock clients" (replies @ positions @ crowds)
