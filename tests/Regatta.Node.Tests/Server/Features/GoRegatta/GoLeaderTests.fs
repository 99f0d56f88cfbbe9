/// Tests of a follower site of a Go Regatta leader site.
module Regatta.Node.Tests.GoLeaderTests

open System
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Regatta.Node.Tests.Followers
open Regatta.Node.Tests.GoSites
open Regatta.Protocol.Mvcc
open Regatta.Protocol.V1
open Regatta.Protocol.V1Ext
open Regatta.Replication.Pull
open Regatta.Testing

type private State = Following.Types.State

let private t = Bytes.text "t"

let private pulling =
    [ Nodes.test "has the same records and revisions for all kinds of commands, also if revisions are missing in the stream" (fun () ->
          using (fun _ table _ follower ->
              task {
                  let draw = Random Seed.current

                  for _ in 1..300 do
                      if draw.Next 10 = 0 then table.Skip(draw.Next 50)
                      table.Append(randomCommand draw) |> ignore

                  do! expectEqual table follower
                  let! row = untilState follower "t" State.Following
                  Expect.equal (row.LeaderRevision, row.Reason) (table.Applied, "") "the status"
              }))

      Nodes.test "applies transactions that it would refuse from a client, without a snapshot" (fun () ->
          using (fun _ table _ follower ->
              task {
                  let leased = putOperation "leased" "v"
                  leased.RequestPut.Lease <- 7L
                  leased.RequestPut.LeaseTtl <- 1L
                  let invalidRange = RequestOp.Types.Range(Limit = -1L, KeysOnly = true, CountOnly = true)

                  for operations in
                      [ [ RequestOp(); putOperation "after an empty operation" "v" ]
                        [ RequestOp(RequestRange = invalidRange); leased ]
                        [ putOperation "" "the empty key"; putOperation (String('k', 70_000)) "v" ]
                        [ for number in 0..10_000 -> putOperation $"many/{number}" "v" ] ] do
                      table.Append(transaction operations) |> ignore

                  let ifEmptyKey = transaction [ putOperation "saw the empty key" "v" ]
                  ifEmptyKey.Txn.Compare.Add(Compare(Value = Bytes.text "the empty key"))
                  let! _ = read follower "t" "none" (fst (table.Append ifEmptyKey))
                  let! _, rows = content follower "t"
                  Expect.equal rows table.Rows.Tail "all keys but the empty one, which no range has"
                  let! reply = follower.Clients.Kv.RangeAsync(RangeRequest(Table = t, Key = Bytes.text "leased"))
                  Expect.equal reply.Kvs[0].Lease 0L "Go Regatta has no leases"
                  Expect.equal (countLogs follower "snapshot") 0 "snapshots"
              }))

      Nodes.test "fetches a snapshot instead of a change that it cannot express, parse or receive" (fun () ->
          using (fun _ table _ follower ->
              task {
                  let sequence = Command(Type = Command.Types.CommandType.Sequence)
                  sequence.Sequence.AddRange [ transaction [ putOperation "a" "1" ]; transaction [ putOperation "b" "2" ] ]
                  let manyCompares = transaction []
                  manyCompares.Txn.Compare.AddRange(Seq.replicate 1_000_000 (Compare()))
                  manyCompares.Txn.Failure.Add(putOperation "c" "3")
                  let huge = transaction [ putOperation "d" (String('v', 9 <<< 20)); putOperation "d" "4" ]

                  for command in [ sequence; manyCompares; huge ] do
                      table.Append command |> ignore
                      do! untilEqual follower "t" table
              }))

      Nodes.test "replicates tables with names that it would not create, and forwards their writes" (fun () ->
          using (fun leader _ _ follower ->
              task {
                  for name in [ "_internal"; "my table"; "orders:\"v2\""; "donn\u00e9es" ] do
                      let table = leader.State.Add name
                      let! _ = follower.Put(name, "k", "v")
                      let! found = content follower name
                      Expect.equal found (1UL, table.Rows) name

                  for name in [ "t@draft"; "$catalogue"; ".."; "a\\b"; "a\nb"; String('\u00e9', 65) ] do
                      let table = leader.State.Add name
                      let! status = Status.ofCall (follower.Put(name, "k", "v"))
                      Expect.equal (status.StatusCode, table.Applied) (StatusCode.NotFound, 0UL) name
              }))

      Nodes.test "applies every revision once, however its streams end" (fun () ->
          using (fun leader table relay follower ->
              task {
                  let draw = Random Seed.current

                  leader.State.StreamAction <-
                      fun () ->
                          match lock draw (fun () -> draw.Next 3) with
                          | 0 -> Stops
                          | 1 -> Breaks
                          | _ -> Continues

                  relay.CutAtRandom(draw, 5_000)
                  relay.ResetConnections()

                  for number in 1..200 do
                      table.Append(lock draw (fun () -> randomCommand draw)) |> ignore
                      if number % 40 = 0 then relay.ResetConnections()
                      do! Task.Yield()

                  do! expectEqual table follower
              }))

      Nodes.test "gets new tables, quarantines tables that disappear, and reports those with names that it does not allow" (fun () ->
          using (fun leader table _ follower ->
              task {
                  let revision = put table "k" "v"
                  let! _ = read follower "t" "k" revision
                  let young = leader.State.Add "young"
                  leader.State.Add "no/table" |> ignore
                  let revision = put young "k" "w"
                  let! value = read follower "young" "k" revision
                  Expect.equal value (Some "w") "made later"
                  leader.State.Remove "t"
                  do! until (fun () -> task { return if countLogs follower "moved to quarantine" > 0 then Some() else None })
                  let! _ = read follower "later" "k" (put (leader.State.Add "later") "k" "v")
                  let! listed = follower.Clients.Tables.ListAsync(ListTablesRequest())
                  Expect.equal [ for table in listed.Tables -> table.Name ] [ "later"; "young" ] "its tables"
                  Expect.equal (countLogs follower "no/table") 1 "once, although it was asked for many times"
              }))

      Nodes.test "keeps its data while the leader site lags, has an older table, or sends an incomplete snapshot" (fun () ->
          using (fun leader table _ follower ->
              task {
                  let revision = put table "k" "v"
                  let! _ = read follower "t" "k" revision
                  let restored = GoTable table.Id
                  leader.State.Put("t", restored)
                  let! behind = untilState follower "t" State.LeaderBehind

                  Expect.stringContains
                      behind.Reason
                      $"this site has revision {revision}, and the leader site does not"
                      "says where both stand"

                  let older = GoTable(table.Id - 1UL)
                  [ 1..5 ] |> List.iter (fun _ -> put older "k" "older" |> ignore)
                  leader.State.Put("t", older)
                  let! refused = untilState follower "t" State.Refused
                  Expect.stringContains refused.Reason "an older table of that name" "says why"
                  leader.State.Put("t", table)
                  let! _ = untilState follower "t" State.Following
                  leader.State.OnSnapshot <- List.take 1
                  table.FirstIndex <- 100UL
                  put table "k" "w" |> ignore
                  do! until (fun () -> task { return if countLogs follower "snapshot is incomplete" > 0 then Some() else None })
                  let! kept = follower.Get("t", "k")
                  Expect.equal kept (Some "v") "what it had"
                  table.FirstIndex <- 1UL
                  do! expectEqual table follower
              }))

      Nodes.test "takes nothing from a table that is created again between the question for its shard and its changes" (fun () ->
          withLeader (fun leader relay followerDir ->
              task {
                  let revision = put (leader.State.Add "t") "k" "old"
                  use! follower = start followerDir.Path relay.Address (fastPolling @ [ "replication.reconcile-interval", "1h" ])
                  let! _ = read follower "t" "k" revision
                  let young = GoTable 20_000UL
                  [ 1..5 ] |> List.iter (fun _ -> put young "k" "new" |> ignore)
                  leader.State.BeforeChanges <- fun () -> leader.State.Put("t", young)
                  let! refused = untilState follower "t" State.Refused
                  Expect.stringContains refused.Reason "has created the table again" "says why"
                  let! value = follower.Get("t", "k")
                  Expect.equal value (Some "old") "what it had"
              }))

      Nodes.test "lists the tables at once, and then only periodically" (fun () ->
          withLeader (fun leader relay followerDir ->
              task {
                  let revision = put (leader.State.Add "t") "k" "v"
                  use! follower = start followerDir.Path relay.Address [ "replication.reconcile-interval", "1h" ]
                  let! value = read follower "t" "k" revision
                  Expect.equal value (Some "v") "there"
                  let! row = untilState follower LeaderSiteTables.CatalogueTableName State.Following
                  Expect.equal row.Reason "" "the list"
              }))

      Nodes.test "starts and serves its data while the leader site is down, and catches up afterwards" (fun () ->
          withLeader (fun leader relay followerDir ->
              task {
                  let table = leader.State.Add "t"
                  let! first = start followerDir.Path relay.Address fastPolling
                  let! _ = read first "t" "k" (put table "k" "v")
                  relay.Close()
                  do! (first :> IAsyncDisposable).DisposeAsync()
                  let! _ = Task.FromResult(put table "k" "w")
                  use! second = start followerDir.Path relay.Address fastPolling
                  let! value = second.Get("t", "k")
                  Expect.equal value (Some "v") "what it has"
                  let! waiting = untilState second "t" State.LeaderUnreachable
                  Expect.stringContains waiting.Reason "leader site" "says why"
                  let! _ = untilState second LeaderSiteTables.CatalogueTableName State.LeaderUnreachable
                  relay.ForwardTo(Some leader.Port)
                  do! expectEqual table second
              })) ]

let private writing =
    [ Nodes.test "reports a write as applied if the node stops before it has the table" (fun () ->
          withLeader (fun leader relay followerDir ->
              task {
                  use! follower =
                      start followerDir.Path relay.Address [ "replication.reconcile-interval", "1h"; "api.default-deadline", "1h" ]

                  do! ready follower
                  let table = leader.State.Add "t"
                  let writing = Status.ofCall (follower.Put("t", "k", "v"))
                  let! _ = until (fun () -> task { return if table.Rows.IsEmpty then None else Some() })
                  do! follower.Node.StopAsync()
                  let! status = writing
                  Expect.equal status.StatusCode StatusCode.Unknown "a session could not go on with it"
                  Expect.stringContains status.Detail "the write was applied at the leader site" "what has happened"
              }))

      Nodes.test "forwards writes, and answers after it has applied them" (fun () ->
          using (fun leader _ _ follower ->
              task {
                  let! revision = follower.Put("t", "k", "v")
                  let! atFollower = follower.Get("t", "k")
                  Expect.equal (revision, atFollower) (1UL, Some "v") "put"
                  let delete = DeleteRangeRequest(Table = t, Key = Bytes.text "k", Count = true)
                  let! deleted = follower.Clients.Kv.DeleteRangeAsync delete
                  let! atFollower = follower.Get("t", "k")
                  Expect.equal (deleted.Deleted, atFollower) (1L, None) "deleted"
                  let txn = TxnRequest(Table = t)
                  txn.Success.Add(RequestOp(RequestPut = RequestOp.Types.Put(Key = Bytes.text "k", Value = Bytes.text "w")))
                  let! changed = follower.Clients.Kv.TxnAsync txn
                  let! atFollower = follower.Get("t", "k")
                  Expect.equal (changed.Succeeded, changed.Header.Revision, atFollower) (true, 3UL, Some "w") "a transaction"
                  // Nothing to do in the branch that is taken, and a revision of 0 in the answer.
                  txn.Compare.Add(Compare(Key = Bytes.text "none"))
                  let! idle = follower.Clients.Kv.TxnAsync txn
                  Expect.equal (idle.Succeeded, idle.Header.Revision) (false, 0UL) "answered"
                  leader.State.Add "young" |> ignore
                  let! _ = follower.Put("young", "k", "v")
                  let! atFollower = follower.Get("young", "k")
                  Expect.equal atFollower (Some "v") "in a table that was not here before"
              }))

      Nodes.test "returns the leader site's errors and says that they are the leader site's" (fun () ->
          using (fun leader table _ follower ->
              task {
                  let! unknown = Status.ofCall (follower.Put("none", "k", "v"))
                  Expect.equal (unknown.StatusCode, unknown.Detail) (StatusCode.NotFound, "leader error: table not found") "no table"
                  let! unset = Status.ofCall (follower.Put("", "k", "v"))

                  Expect.equal (unset.StatusCode, unset.Detail) (StatusCode.InvalidArgument, "table must be set") "none named"

                  let ifNew = TxnRequest(Table = t)
                  ifNew.Compare.Add(Compare(Key = t, Target = Compare.Types.CompareTarget.Version, Version = 0L))
                  ifNew.Success.Add(RequestOp(RequestPut = RequestOp.Types.Put(Key = t)))
                  let! misread = Status.ofCall (follower.Clients.Kv.TxnAsync ifNew).ResponseAsync
                  Expect.equal misread.StatusCode StatusCode.Unimplemented "a compare that the leader site would misread"
                  let! create = Status.ofCall (follower.Create "new")
                  Expect.stringContains create.Detail "cannot create or delete tables" "not forwarded"
                  let odd = leader.State.Add "no/table"
                  let! never = Status.ofCall (follower.Put("no/table", "k", "v"))
                  Expect.equal never.StatusCode StatusCode.NotFound "a table that can never be here"
                  Expect.stringContains never.Detail "write to the leader site" "says what to do"
                  Expect.equal (odd.Applied, table.Applied) (0UL, 0UL) "nothing was written"
              }))

      Nodes.test "does not repeat a write that the leader site may have applied" (fun () ->
          withLeader (fun leader relay followerDir ->
              task {
                  let table = leader.State.Add "t"
                  use! follower = start followerDir.Path $"{relay.Address},http://127.0.0.1:{leader.Port}" fastPolling
                  do! ready follower
                  let! _ = follower.Put("t", "k", "v")
                  leader.State.WriteStatus <- Some(Status(StatusCode.Unavailable, "timeout"))
                  let! status = Status.ofCall (follower.Put("t", "k", "w"))
                  // UNAVAILABLE would be repeated by the client's own library.
                  Expect.equal status.StatusCode StatusCode.Unknown "nobody knows"

                  Expect.stringStarts
                      status.Detail
                      "the leader site returned an error: timeout; the write may or may not have been applied"
                      "its words"

                  Expect.equal table.Applied 2UL "once"
              }))

      Nodes.test "reports a write as applied, with its revision, if it does not arrive by the deadline" (fun () ->
          using (fun leader _ _ follower ->
              task {
                  let! _ = follower.Put("t", "k", "v")
                  let gate = TaskCompletionSource()
                  leader.State.Gate <- gate.Task
                  let request = PutRequest(Table = t, Key = Bytes.text "k", Value = Bytes.text "w")
                  // A stream that began before the gate was closed may still bring one. The node's own deadline: a client's might pass before it has heard
                  // the node.
                  let write () = Status.ofCall (follower.Clients.Kv.PutAsync(request).ResponseAsync)

                  let! _ = write ()
                  let! status = write ()
                  Expect.equal status.StatusCode StatusCode.DeadlineExceeded "the deadline"
                  Expect.stringContains status.Detail "applied at the leader site at revision 3" "what became of it"
                  gate.SetResult()
              })) ]

/// Each read returns the value and mod revision of the key `k`.
module private Reads =
    let private k = Bytes.text "k"
    let private valueOf (pair: KeyValue) = pair.Value.ToStringUtf8(), uint64 pair.ModRevision

    let range (isLinearizable: bool) (consistency: Consistency) (node: RunningNode) =
        task {
            let request = RangeRequest(Table = t, Key = k, Linearizable = isLinearizable, Consistency = consistency)
            let! reply = node.Clients.Kv.RangeAsync request
            return valueOf reply.Kvs[0]
        }

    let iterate (node: RunningNode) =
        task {
            let! pages = GoWire.readAll (node.Clients.Kv.IterateRange(RangeRequest(Table = t, Key = k, Linearizable = true)))
            return valueOf pages.Head.Kvs[0]
        }

    let txn (consistency: Consistency option) (node: RunningNode) =
        task {
            let request = TxnRequest(Table = t)
            consistency |> Option.iter (fun value -> request.Consistency <- value)
            request.Success.Add(RequestOp(RequestRange = RequestOp.Types.Range(Key = k)))
            let! reply = node.Clients.Kv.TxnAsync request
            return valueOf reply.Responses[0].ResponseRange.Kvs[0]
        }

    let etcd (node: RunningNode) =
        task {
            let! reply = Regatta.Protocol.Etcd.KV.KVClient(node.Clients.Etcd).RangeAsync(Regatta.Protocol.Etcd.RangeRequest(Key = k))
            return reply.Kvs[0].Value.ToStringUtf8(), uint64 reply.Kvs[0].ModRevision
        }

/// A follower site with an etcd port, which has the value `old` of the key `k`.
let private withOldValue settings (body: GoLeader -> GoTable -> Relay -> RunningNode -> Task<unit>) =
    withLeader (fun leader relay followerDir ->
        task {
            let table = leader.State.Add "t"
            put table "k" "old" |> ignore
            use! follower = start followerDir.Path relay.Address (fastPolling @ [ "etcd.listen", "0=t" ] @ settings)
            do! ready follower
            do! body leader table relay follower
        })

let private reading =
    [ Nodes.test "linearizable, global and etcd's default reads see the leader site's latest write, with its revision" (fun () ->
          withOldValue [ "replication.poll-interval", "100ms" ] (fun _ table _ follower ->
              task {
                  for name, read in
                      [ "linearizable", Reads.range true Consistency.Local
                        "global", Reads.range false Consistency.Global
                        "iterated", Reads.iterate
                        "transaction", Reads.txn None
                        "etcd", Reads.etcd ] do
                      let revision = put table "k" name
                      let! found = read follower
                      Expect.equal found (name, revision) name
              }))

      Nodes.test "a linearizable read does not use an answer that the leader site gave before the read arrived" (fun () ->
          withOldValue [ "replication.poll-interval", "100ms" ] (fun _ table _ follower ->
              task {
                  let client () =
                      task {
                          for _ in 1..5 do
                              let written = put table "k" "new"
                              let! _, seen = Reads.range true Consistency.Local follower
                              Expect.isGreaterThanOrEqual seen written "the revision"
                      }

                  let! _ = Task.WhenAll(Array.init 16 (fun _ -> client ()))
                  ()
              }))

      Nodes.test "without the leader site, linearizable and etcd's default reads fail, and a site's reads work" (fun () ->
          withOldValue [] (fun _ _ relay follower ->
              task {
                  relay.Close()

                  for read in [ Reads.range true Consistency.Local; Reads.txn None; Reads.etcd ] do
                      let! status = Status.ofCall (read follower)
                      Expect.equal status.StatusCode StatusCode.Unavailable status.Detail

                  for read in [ Reads.range true Consistency.Site; Reads.txn (Some Consistency.Site) ] do
                      let! found = read follower
                      Expect.equal found ("old", 1UL) "this site's copy"
              }))

      Nodes.test "with etcd.reads set to site, etcd's default reads work without the leader site" (fun () ->
          withOldValue [ "etcd.reads", "site" ] (fun _ _ relay follower ->
              task {
                  relay.Close()
                  let! found = Reads.etcd follower
                  Expect.equal found ("old", 1UL) "this site's copy"
              }))

      Nodes.test "the leader site answers a linearizable read of a table that is new, created again or deleted there" (fun () ->
          withOldValue [ "replication.reconcile-interval", "1h" ] (fun leader _ _ follower ->
              task {
                  for name in [ "young"; "t" ] do
                      let table = leader.State.Add name
                      let! reply = follower.Clients.Kv.RangeAsync(RangeRequest(Table = Bytes.text name, Key = t, Linearizable = true))
                      Expect.equal reply.Header.ShardId table.Id name

                  let! recreated = Status.ofCall (Reads.etcd follower)
                  Expect.equal recreated.StatusCode StatusCode.Unavailable recreated.Detail
                  leader.State.Remove "t"
                  let! deleted = Status.ofCall (Reads.range true Consistency.Local follower)
                  Expect.equal deleted.StatusCode StatusCode.NotFound deleted.Detail
              })) ]

let tests =
    testList
        "A follower site of a Go Regatta leader site"
        [ testList "follows:" pulling; testList "and writes:" writing; testList "and reads:" reading ]
