/// Tests of watches: every change once and in order, from any retained revision, at every node of every site.
module Regatta.Node.Tests.WatchTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Microsoft.Extensions.Logging
open Regatta.Node.Tests.Followers
open Regatta.Protocol.Mvcc
open Regatta.Protocol.V1
open Regatta.Testing

let t = Bytes.text "t"
let withTables (body: RunningNode -> Task<unit>) = Nodes.using [ "tables.names", "t,other" ] body
let watching (node: RunningNode) = new Watching(node.Clients.Kv)
let private put key value = RequestOp(RequestPut = RequestOp.Types.Put(Key = Bytes.text key, Value = Bytes.text value))

let private delete key rangeEnd =
    RequestOp(RequestDeleteRange = RequestOp.Types.DeleteRange(Key = Bytes.text key, RangeEnd = Bytes.text rangeEnd))

let private txn (node: RunningNode) (operations: RequestOp list) =
    task {
        let request = TxnRequest(Table = t)
        request.Success.AddRange operations
        let! reply = node.Clients.Kv.TxnAsync request
        return reply.Header.Revision
    }

let statusOf (message: WatchResponse) =
    match message.End with
    | null -> failtest $"it did not end: {message}"
    | ended -> enum<StatusCode> ended.Code, ended.Reason

let created (stream: Watching) =
    task {
        let! message = stream.Next()
        Expect.isTrue message.Created $"created: {message}"
        return message
    }

let private changes =
    [ Nodes.test "past and new changes are delivered in order and once, with the key's revisions and version" (fun () ->
          withTables (fun node ->
              task {
                  let! _ = node.Put("t", "a", "1")
                  let! _ = node.Put("t", "a", "2")
                  let! _ = txn node [ put "b" "3"; delete "a" "b"; put "a" "4" ]
                  use stream = watching node
                  do! stream.Create(Watching.all 7L "t" 1UL)
                  let! first = created stream
                  Expect.equal (first.WatchId, first.Header.Revision) (7L, 0UL) "its first message"
                  Expect.equal first.HistoryId.Length 16 "the table's incarnation"
                  let! past = stream.ReadThrough 3UL
                  let expected = [ 1L, "a", Some "1"; 2L, "a", Some "2"; 3L, "b", Some "3"; 3L, "a", None; 3L, "a", Some "4" ]
                  Expect.equal (Watching.summaries past) expected "the past"
                  let! _ = node.Clients.Kv.DeleteRangeAsync(DeleteRangeRequest(Table = t, Key = Bytes.text "none"))
                  let! _ = node.Put("t", "b", "5")
                  let! _ = node.Clients.Kv.DeleteRangeAsync(DeleteRangeRequest(Table = t, Key = Bytes.text "b"))
                  let! newEvents = stream.Events 2
                  Expect.equal (newEvents |> List.map Watching.summary) [ 5L, "b", Some "5"; 6L, "b", None ] "the news"
                  let kv = newEvents[0].Kv
                  Expect.equal (kv.CreateRevision, kv.ModRevision, kv.Version) (3L, 5L, 2L) "revisions of the key"
              }))

      Nodes.test "only changes of the watched keys are delivered: one key, a range, all keys from one on" (fun () ->
          withTables (fun node ->
              task {
                  use stream = watching node
                  do! stream.Create(Watching.ofKey 1L "t" "b" 1UL)

                  do!
                      stream.Create(
                          CreateWatch(WatchId = 2L, Table = t, Key = Bytes.text "b", RangeEnd = Bytes.text "d", StartRevision = 1UL)
                      )

                  do!
                      stream.Create(
                          CreateWatch(WatchId = 3L, Table = t, Key = Bytes.text "c", RangeEnd = Bytes.zero, StartRevision = 1UL)
                      )

                  do! stream.Create(Watching.all 4L "other" 1UL)

                  for _ in 1..4 do
                      let! _ = created stream
                      ()

                  for key in [ "a"; "b"; "c"; "d" ] do
                      let! _ = node.Put("t", key, key)
                      ()

                  let! _ = txn node [ delete "a" "z" ]
                  let! _ = node.Put("other", "k", "v")
                  let seen = System.Collections.Generic.Dictionary<int64, (int64 * string * string option) list>()
                  let mutable events = 0

                  while events < 2 + 4 + 4 + 1 do
                      let! message = stream.Next()
                      let before = if seen.ContainsKey message.WatchId then seen[message.WatchId] else []
                      seen[message.WatchId] <- before @ Watching.summaries [ message ]
                      events <- events + message.Events.Count

                  Expect.equal seen[1L] [ 2L, "b", Some "b"; 5L, "b", None ] "one key"
                  Expect.equal seen[2L] [ 2L, "b", Some "b"; 3L, "c", Some "c"; 5L, "b", None; 5L, "c", None ] "a range"
                  Expect.equal seen[3L] [ 3L, "c", Some "c"; 4L, "d", Some "d"; 5L, "c", None; 5L, "d", None ] "from a key on"
                  Expect.equal seen[4L] [ 1L, "k", Some "v" ] "another table"
              }))

      Nodes.test "without a start revision only new changes are delivered, and a future start revision is waited for" (fun () ->
          withTables (fun node ->
              task {
                  let! _ = node.Put("t", "k", "old")
                  use stream = watching node
                  do! stream.Create(Watching.all 1L "t" 0UL)
                  let! first = created stream
                  Expect.equal first.Header.Revision 1UL "where it begins"
                  do! stream.Create(Watching.all 2L "t" 4UL)
                  let! _ = created stream

                  for value in [ "2"; "3"; "4" ] do
                      let! _ = node.Put("t", "k", value)
                      ()

                  let! events = stream.Events 4
                  let values = events |> List.map Watching.summary |> List.sort
                  Expect.equal values (List.sort [ 2L, "k", Some "2"; 3L, "k", Some "3"; 4L, "k", Some "4"; 4L, "k", Some "4" ]) "both"
              }))

      Nodes.test "requested progress is reported after all earlier changes" (fun () ->
          withTables (fun node ->
              task {
                  use stream = watching node
                  do! stream.Create(Watching.ofKey 1L "t" "watched" 1UL)
                  let! _ = created stream
                  let! _ = node.Put("t", "watched", "1")

                  for number in 2..20 do
                      let! _ = node.Put("t", "another", $"{number}")
                      ()

                  let! _ = stream.Events 1
                  let mutable reached = 0UL

                  while reached < 20UL do
                      do! stream.Send(WatchRequest(Progress = 1L))
                      let! message = stream.Next()
                      Expect.isEmpty message.Events "nothing else"
                      Expect.isGreaterThanOrEqual message.Header.Revision 1UL "behind the event"
                      reached <- message.Header.Revision

                  Expect.equal reached 20UL "the table's revision"
              }))

      Nodes.test "a client that does not read needs no memory, and gets all changes in order when it reads" (fun () ->
          withTables (fun node ->
              task {
                  use slow = watching node
                  use quick = watching node
                  do! slow.Create(Watching.all 1L "t" 1UL)
                  do! quick.Create(Watching.all 1L "t" 1UL)
                  let! _ = created quick
                  let value = String('v', 20_000)

                  for number in 1..400 do
                      let! _ = node.Put("t", $"k{number % 10}", $"{number} {value}")
                      ()

                  let! seen = quick.Events 400
                  let! _ = created slow
                  let! late = slow.Events 400
                  let revisions events = events |> List.map (fun (event: WatchEvent) -> event.Kv.ModRevision)
                  Expect.equal (revisions seen) [ 1L .. 400L ] "the quick one"
                  Expect.equal (revisions late) [ 1L .. 400L ] "the slow one"
                  let! _ = node.Put("t", "k", "last")
                  let! last = slow.Events 1
                  Expect.equal (revisions last) [ 401L ] "and goes on"
              }))

      Nodes.test "a revision with many keys is split in the order of its operations, and a watch can continue within it" (fun () ->
          withTables (fun node ->
              task {
                  let keys = [ for number in 0..5999 -> $"key {number:D4} {String('k', 40)}" ]
                  use live = watching node
                  do! live.Create(Watching.all 1L "t" 0UL)
                  let! _ = created live

                  for chunk in List.chunkBySize 500 keys do
                      let! _ = txn node [ for key in chunk -> put key "v" ]
                      ()

                  let! revision = txn node [ put "a" "first"; delete "key" "kez"; put (List.head keys) "again"; put "z" "last" ]
                  let expected = [ "a"; yield! keys; List.head keys; "z" ]
                  use stream = watching node
                  do! stream.Create(Watching.all 1L "t" revision)
                  let! _ = created stream
                  let! messages = stream.ReadThrough revision

                  let names messages =
                      messages
                      |> Watching.summaries
                      |> List.map (fun (at, key, _) ->
                          Expect.equal at (int64 revision) "its revision"
                          key)

                  Expect.equal (names messages) expected "all, in order"
                  Expect.isGreaterThan messages.Length 2 "in pieces"
                  Expect.all messages (fun message -> message.Header.Revision = revision) "of this revision"
                  let skip = 1 + messages[1].Events.Count + messages[0].Events.Count
                  let again = Watching.all 2L "t" revision
                  again.SkipEvents <- uint64 skip
                  do! stream.Create again
                  let! _ = created stream
                  let! rest = stream.ReadThrough revision
                  Expect.equal (names rest) (List.skip skip expected) "the rest"
                  // In its middle the history up to the revision before is what is compared, whatever the watch did until then.
                  let! messages = live.ReadThrough revision
                  let middle = messages |> List.find (fun message -> message.More && message.Header.Revision = revision)
                  let receivedCount = middle.Events |> Seq.filter (fun event -> event.Kv.ModRevision = int64 revision) |> Seq.length
                  again.WatchId <- 3L
                  again.SkipEvents <- uint64 receivedCount
                  again.ChainHash <- middle.ChainHash
                  Expect.equal again.ChainHash.Length 16 "the hash is known"
                  do! stream.Create again
                  let! _ = created stream
                  let! rest = stream.ReadThrough revision
                  Expect.equal (names rest) (List.skip receivedCount expected) "the rest, with the hash"
              }))

      Nodes.test
          "with prev_kv each event has the previous record, also in split revisions and after the watch was created again within one"
          (fun () ->
              withTables (fun node ->
                  task {
                      let large = String('v', 100_000)
                      let keys = [ for number in 0..9 -> $"k{number}" ]

                      for key in keys do
                          let! _ = node.Put("t", key, key + large)
                          ()

                      let! revision = txn node [ put "k0" "small"; delete "k" "l"; put "k0" "new" ]
                      let currentRevision = int64 revision

                      let expected =
                          [ "k0", Some(1L, "k0" + large)
                            "k0", Some(currentRevision, "small")
                            for number in 1..9 do
                                $"k{number}", Some(int64 number + 1L, $"k{number}{large}")
                            "k0", None ]

                      let before (messages: WatchResponse list) =
                          [ for message in messages do
                                for event in message.Events do
                                    event.Kv.Key.ToStringUtf8(),
                                    event.PrevKv
                                    |> Option.ofObj
                                    |> Option.map (fun previous ->
                                        Expect.equal previous.Key event.Kv.Key "its key"
                                        previous.ModRevision, previous.Value.ToStringUtf8()) ]

                      let request = Watching.all 1L "t" revision
                      request.PrevKv <- true
                      use stream = watching node
                      do! stream.Create request
                      let! _ = created stream
                      let! messages = stream.ReadThrough revision
                      Expect.equal (before messages) expected "all, in order"
                      Expect.isGreaterThan messages.Length 3 "in pieces"
                      Expect.all messages (fun message -> message.CalculateSize() < 400_000) "of bounded size"
                      let skip = messages[0].Events.Count + messages[1].Events.Count
                      let again = request.Clone()
                      again.WatchId <- 2L
                      again.SkipEvents <- uint64 skip
                      do! stream.Create again
                      let! _ = created stream
                      let! rest = stream.ReadThrough revision
                      Expect.equal (before rest) (List.skip skip expected) "the rest"
                      do! stream.Create(Watching.all 3L "t" revision)
                      let! _ = created stream
                      let! plain = stream.ReadThrough revision
                      Expect.all (before plain) (fun (_, previous) -> previous.IsNone) "only if it is asked for"
                  }))

      Nodes.test "a watch at a follower site can continue one of the leader site" (fun () ->
          using [] (fun leader _ follower ->
              task {
                  let! revision = leader.Put("t", "k", "1")
                  let! _ = read follower "t" "k" revision

                  let seen = ResizeArray<int64 * string * string option>()
                  let mutable incarnation = None

                  for round in 0..9 do
                      use stream = watching (if round % 2 = 0 then leader else follower)
                      let request = Watching.all 1L "t" (uint64 seen.Count + 1UL)

                      match incarnation with
                      | Some(history, incarnation) ->
                          request.HistoryId <- history
                          request.Incarnation <- incarnation
                      | None -> ()

                      do! stream.Create request
                      let! first = created stream
                      incarnation <- Some(first.HistoryId, first.Incarnation)

                      for number in 1..5 do
                          let! _ = (if round % 3 = 0 then follower else leader).Put("t", "k", $"{round} {number}")
                          ()

                      let! events = stream.Events 3
                      seen.AddRange(events |> List.map Watching.summary)

                  let revisions = seen |> Seq.map (fun (revision, _, _) -> revision) |> List.ofSeq
                  Expect.equal revisions [ 1L .. int64 seen.Count ] "each once, in order"
              })) ]

let tests = testList "Watch" [ testList "brings:" changes ]
