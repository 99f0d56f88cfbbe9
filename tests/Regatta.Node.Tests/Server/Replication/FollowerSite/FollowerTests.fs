/// Tests of a follower site: replication, forwarded writes, and the behaviour without the leader site.
module Regatta.Node.Tests.FollowerTests

open System
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Node.Tests.Followers
open Regatta.Protocol.Mvcc
open Regatta.Protocol.V1
open Regatta.Protocol.V1Ext
open Regatta.Replication.Pull
open Regatta.Testing

let private t = Bytes.text "t"
type private State = Following.Types.State

let private put (node: RunningNode) key value =
    node.Clients.Kv.PutAsync(PutRequest(Table = t, Key = Bytes.text key, Value = Bytes.text value)).ResponseAsync

let private pulling =
    [ Nodes.test "has the same tables, records, revisions and hashes as the leader site" (fun () ->
          using [] (fun leader _ follower ->
              task {
                  for number in 1..20 do
                      let! _ = leader.Put("t", $"k{number % 7}", $"{number}")
                      ()

                  let! revision = leader.Put("t", "last", "one")
                  let! last = read follower "t" "last" revision
                  let! atFollower = hash follower "t"
                  let! atLeader = hash leader "t"
                  Expect.equal last (Some "one") "the last write"
                  Expect.equal atFollower atLeader "revision, content and history"
                  let! row = untilState follower "t" State.Following
                  Expect.equal (row.LeaderRevision, row.Reason, row.NodeId) (revision, "", 1UL) "the status"
                  Expect.equal row.BehindBytes 0UL "has all changes"
                  let! _, text = follower.Rest "/metrics"
                  Exposition.read text |> ignore
                  let lines = text.Split '\n'

                  for line in
                      [ $"regatta_replication_index{{role=\"follower\",table=\"t\"}} {revision}"
                        $"regatta_replication_index{{role=\"leader\",table=\"t\"}} {revision}"
                        "regatta_replication_behind_bytes{table=\"t\"} 0"
                        "regatta_replication_state{state=\"following\",table=\"t\"} 1"
                        "regatta_replication_state{state=\"fenced\",table=\"t\"} 0" ] do
                      Expect.contains lines line "a gauge"

                  let! _, text = leader.Rest "/metrics"
                  Expect.isFalse (text.Contains "regatta_replication") "none at the leader site"
              }))

      Nodes.test "gets new tables, deletes deleted ones, and treats a recreated table as a new one" (fun () ->
          using [] (fun leader _ follower ->
              task {
                  let! first = leader.Create "other"
                  let! revision = leader.Put("other", "k", "old")
                  let! old = read follower "other" "k" revision
                  Expect.equal old (Some "old") "made later"
                  let! _ = leader.Clients.Tables.DeleteAsync(DeleteTableRequest(Name = "other"))
                  let! second = leader.Create "other"
                  let! revision = leader.Put("other", "new", "value")

                  let! group =
                      until (fun () ->
                          task {
                              let found = follower.Served.Snapshot.Find "other" |> Option.ofObj
                              return found |> Option.map _.Group.GroupId |> Option.filter (fun group -> group <> first)
                          })

                  let! value = read follower "other" "new" revision
                  let! deleted = follower.Get("other", "k")
                  Expect.equal group second "the new one's group"
                  Expect.equal (value, deleted) (Some "value", None) "nothing of the old one"

                  let! dropped =
                      until (fun () ->
                          task {
                              return
                                  if (follower.Host :> Regatta.Tables.Hosting.IGroupHost).GroupsOnDisk |> Seq.contains first then
                                      None
                                  else
                                      Some()
                          })

                  Expect.equal dropped () "the old one's data is deleted"
              }))

      Nodes.test "that starts before the leader site reports that it is waiting, and continues when the leader site starts" (fun () ->
          task {
              use leaderDir = new TempDirectory()
              use followerDir = new TempDirectory()
              use relay = new Relay()
              let loggers = new RecordingLoggers()
              let starting = startLogging loggers followerDir.Path relay.Address []
              use! leader = Nodes.start leaderDir.Path [ "tables.names", "t" ]

              do!
                  until (fun () ->
                      let isWaitMessage (entry: LogEntry) =
                          entry.Message.Contains "First start of a follower site is waiting for the leader site"

                      task { return if loggers.Entries |> Seq.exists isWaitMessage then Some() else None })

              Expect.isFalse starting.IsCompleted "waits, and said why"

              Expect.exists
                  loggers.Entries
                  (fun entry -> entry.Message.Contains "at each other")
                  "a hint for new sites that name each other"

              let! revision = leader.Put("t", "k", "v")
              relay.ForwardTo(portOf leader)
              use! follower = starting
              let! value = read follower "t" "k" revision
              Expect.equal value (Some "v") "followed"
          })

      Nodes.test "continues at the next revision after its link was cut repeatedly at any byte" (fun () ->
          using [] (fun leader relay follower ->
              task {
                  let draw = Random Regatta.Testing.Seed.current
                  relay.CutAtRandom(draw, 20_000)
                  relay.ResetConnections()
                  let mutable revision = 0UL

                  for number in 1..400 do
                      let! reached = leader.Put("t", $"k{draw.Next 50}", Regatta.Testing.Noise.text number (draw.Next 500))
                      revision <- reached

                      if number % 40 = 0 then relay.ResetConnections()

                  let! _ = leader.Put("t", "last", "one")
                  relay.CutAfter None
                  relay.ResetConnections()
                  let! last = read follower "t" "last" (revision + 1UL)
                  Expect.equal last (Some "one") "converged"
                  let! atFollower = hash follower "t"
                  let! atLeader = hash leader "t"
                  Expect.equal atFollower atLeader $"revision, content and history (seed {Regatta.Testing.Seed.current})"
              }))

      Nodes.test "starts and serves its data while the leader site is down, and catches up afterwards" (fun () ->
          task {
              use leaderDir = new TempDirectory()
              use followerDir = new TempDirectory()
              use relay = new Relay()
              use! leader = Nodes.start leaderDir.Path [ "tables.names", "t" ]
              relay.ForwardTo(portOf leader)
              let! first = start followerDir.Path relay.Address []
              let! revision = leader.Put("t", "k", "v")
              let! _ = read first "t" "k" revision
              relay.Close()
              do! (first :> IAsyncDisposable).DisposeAsync()
              let! _ = leader.Put("t", "k", "w")
              use! second = start followerDir.Path relay.Address []
              let! value = second.Get("t", "k")
              Expect.equal value (Some "v") "what it has"
              let! waiting = untilState second "t" State.LeaderUnreachable
              Expect.stringContains waiting.Reason "leader site" "says why"
              let! _, metrics = second.Rest "/metrics"
              Expect.contains (metrics.Split '\n') "regatta_staleness_seconds{table=\"t\"} +Inf" "how old that is, nobody knows"
              relay.ForwardTo(portOf leader)
              let! value = read second "t" "k" (revision + 1UL)
              Expect.equal value (Some "w") "caught up"
          }) ]

let private writing =
    [ Nodes.test "forwards writes, and answers after it has applied them" (fun () ->
          using [] (fun leader _ follower ->
              task {
                  let! _ = leader.Put("t", "first", "one")
                  let! _ = read follower "t" "first" 1UL
                  let! reply = put follower "k" "v"
                  let! atFollower = follower.Get("t", "k")
                  let! atLeader = leader.Get("t", "k")
                  Expect.equal (atFollower, atLeader) (Some "v", Some "v") "put"
                  Expect.equal reply.Header.Revision 2UL "the leader site's revision"
                  let delete = DeleteRangeRequest(Table = t, Key = Bytes.text "k", Count = true)
                  let! deleted = follower.Clients.Kv.DeleteRangeAsync delete
                  let! atFollower = follower.Get("t", "k")
                  Expect.equal (deleted.Deleted, atFollower) (1L, None) "deleted"
                  let txn = TxnRequest(Table = t)
                  txn.Success.Add(RequestOp(RequestPut = RequestOp.Types.Put(Key = Bytes.text "k", Value = Bytes.text "w")))
                  let! done' = follower.Clients.Kv.TxnAsync txn
                  let! atFollower = follower.Get("t", "k")
                  Expect.equal (done'.Succeeded, done'.Header.Revision, atFollower) (true, 4UL, Some "w") "a transaction"
              }))

      Nodes.test "forwards a write to a table that it does not know yet, and answers after it has applied it" (fun () ->
          using [] (fun leader _ follower ->
              task {
                  let! _ = leader.Create "young"
                  let request = PutRequest(Table = Bytes.text "young", Key = Bytes.text "k", Value = Bytes.text "v")
                  let! _ = follower.Clients.Kv.PutAsync request
                  let! atFollower = follower.Get("young", "k")
                  Expect.equal atFollower (Some "v") "there at once"
              }))

      Nodes.test "returns the leader site's errors and says that they are the leader site's" (fun () ->
          using [] (fun _ _ follower ->
              task {
                  let! unknown =
                      Status.ofCall (follower.Clients.Kv.PutAsync(PutRequest(Table = Bytes.text "none", Key = t)).ResponseAsync)

                  let! tooLong =
                      Status.ofCall (follower.Clients.Kv.PutAsync(PutRequest(Table = t, Key = Bytes.ofLength 1025)).ResponseAsync)

                  Expect.equal (unknown.StatusCode, unknown.Detail) (StatusCode.NotFound, "leader error: table not found") "no table"
                  Expect.equal tooLong.StatusCode StatusCode.FailedPrecondition "too long"
                  Expect.stringStarts tooLong.Detail "leader error: key length exceeded max allowed value" "the leader's sentence"
              }))

      Nodes.test "returns UNAVAILABLE if a node of the leader site did, since nothing was written" (fun () ->
          using [] (fun leader _ follower ->
              task {
                  leader.Host.Set("t", Refuses(Regatta.RaftLog.GroupFailure.NoLeader, "no leader is known"))
                  let! status = Status.ofCall (put follower "k" "v")

                  Expect.equal
                      (status.StatusCode, status.Detail)
                      (StatusCode.Unavailable, "leader error: no leader is known")
                      "trying again is safe"
              }))

      Nodes.test "without the leader site, serves reads and fails writes at once" (fun () ->
          using [] (fun leader relay follower ->
              task {
                  let! revision = leader.Put("t", "k", "v")
                  let! _ = read follower "t" "k" revision
                  relay.Close()
                  let! _ = untilState follower "t" State.LeaderUnreachable
                  let! status = Status.ofCall (put follower "k" "w")
                  Expect.isTrue (status.StatusCode = StatusCode.Unavailable || status.StatusCode = StatusCode.Unknown) $"{status}"
                  let! serializable = follower.Get("t", "k")
                  let! linearizable = follower.Clients.Kv.RangeAsync(RangeRequest(Table = t, Key = Bytes.text "k", Linearizable = true))
                  Expect.equal (serializable, linearizable.Kvs[0].Value.ToStringUtf8()) (Some "v", "v") "reads"
                  let txn = TxnRequest(Table = t)
                  txn.Success.Add(RequestOp(RequestRange = RequestOp.Types.Range(Key = Bytes.text "k")))
                  let! reading = follower.Clients.Kv.TxnAsync txn
                  Expect.equal reading.Responses.Count 1 "a transaction that only reads"
                  relay.ForwardTo(portOf leader)
                  let! _ = untilState follower "t" State.Following
                  let! value = leader.Get("t", "k")
                  Expect.equal value (Some "v") "the write that failed was not kept for later"
              }))

      Nodes.test "refuses a write with UNAVAILABLE if no node of the leader site listens, since nothing was written" (fun () ->
          task {
              use leaderDir = new TempDirectory()
              use followerDir = new TempDirectory()
              let! leader = Nodes.start leaderDir.Path [ "tables.names", "t" ]
              use! follower = start followerDir.Path (string leader.Node.ReplicationAddress) []
              let! revision = leader.Put("t", "k", "v")
              let! _ = read follower "t" "k" revision
              do! (leader :> IAsyncDisposable).DisposeAsync()
              let! _ = untilState follower "t" State.LeaderUnreachable
              let! status = Status.ofCall (put follower "k" "w")
              Expect.equal status.StatusCode StatusCode.Unavailable "at once"
              Expect.stringContains status.Detail "connection refused" "why"
              Expect.stringContains status.Detail "nothing was written" "what became of it"
          })

      Nodes.test "reports an unknown outcome if a proxy and not a node returns UNAVAILABLE" (fun () ->
          using [] (fun leader relay follower ->
              task {
                  let! revision = leader.Put("t", "k", "v")
                  let! _ = read follower "t" "k" revision
                  // Answers like a proxy that abandons a forwarded call.
                  use! between = GoLeader.Start()
                  between.State.Add "t" |> ignore
                  between.State.WriteStatus <- Some(Grpc.Core.Status(StatusCode.Unavailable, "upstream connect error"))
                  relay.ForwardTo(Some between.Port)
                  relay.ResetConnections()
                  let! _ = untilState follower LeaderSiteTables.CatalogueTableName State.Fenced
                  let! status = Status.ofCall (put follower "k" "w")
                  Expect.equal status.StatusCode StatusCode.Unknown "libraries would repeat the write otherwise"
                  Expect.stringContains status.Detail "may or may not have been applied" "what became of it"
              }))

      Nodes.test "reports a write as applied, with its revision, if it does not arrive by the deadline" (fun () ->
          using [] (fun leader _ follower ->
              task {
                  let! revision = leader.Put("t", "k", "v")
                  let! _ = read follower "t" "k" revision
                  // The follower's own group has no majority, so no change arrives. Uses the node's default deadline: a client's might pass
                  // before the node's answer arrives.
                  follower.Host.Set("t", Hangs)
                  let! status = Status.ofCall (put follower "k" "w")
                  Expect.equal status.StatusCode StatusCode.DeadlineExceeded "the deadline"
                  Expect.stringContains status.Detail "applied at the leader site at revision 2" "what became of it"
                  let! atLeader = leader.Get("t", "k")
                  Expect.equal atLeader (Some "w") "it is"
              })) ]

let tests = testList "A follower site" [ testList "follows:" pulling; testList "and writes:" writing ]
