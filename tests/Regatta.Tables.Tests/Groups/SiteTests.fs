/// Tests of the guarantees of a group with several members.
module Regatta.Tables.Tests.SiteTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Core
open Regatta.RaftLog
open Regatta.RaftLog.Engines
open Regatta.Raft.DotNext
open Regatta.Tables
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.InMemorySite

let private others (site: Site) (id: int64) = site.Ids |> List.filter (fun other -> other <> id)

let private lastQuorumContact (group: ITableGroup) = group.GetLastQuorumContactAsync(CancellationToken.None).AsTask()

let rec private waitForContactAfter group (timestamp: int64) : Task =
    task {
        let! found = lastQuorumContact group

        if not (found.HasValue && found.Value > timestamp) then
            do! Task.Delay 5
            do! waitForContactAfter group timestamp
    }

let private requests engine =
    testList
        "requests"
        [ taskCase "a put on any node is applied there and, within a round trip, everywhere"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use site = new Site(directory.Path, 3, [ 7L ], fastOptionsOn engine (TimeSpan.FromSeconds 10.))
                  do! site.Start()
                  let! _ = site.WaitForLeader(7L, site.Ids)
                  let mutable expected = 0L

                  for round in 1..5 do
                      for node in site.Nodes do
                          let group = node.Group 7L
                          let key = $"key-{node.Id}-{round}"
                          let! revision = put group key "value"
                          expected <- expected + 1L
                          Expect.equal revision expected "revisions are the site's"
                          Expect.equal (get group key) (Some("value", revision)) "visible where it was asked"

                  for node in site.Nodes do
                      do! await ((node.Group 7L).WaitForRevisionAsync(expected, CancellationToken.None).AsTask())

                      Expect.equal
                          (node.Group 7L).Status.Applied
                          (site.Nodes.Head.Group 7L).Status.Applied
                          "the same state, chain hash included"
              }

          taskCase "a linearizable read on any node sees every write acknowledged before it"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use site = new Site(directory.Path, 3, [ 7L ], fastOptionsOn engine (TimeSpan.FromSeconds 10.))
                  do! site.Start()

                  for round in 1..30 do
                      let writer, reader = site.Nodes[round % 3], site.Nodes[(round + 1) % 3]
                      let! revision = put (writer.Group 7L) "key" $"{round}"
                      let! outcome = barrier (reader.Group 7L)
                      Expect.isTrue outcome.Succeeded $"confirmed: {outcome.Reason}"
                      Expect.equal (get (reader.Group 7L) "key") (Some($"{round}", revision)) "the newest"
              }

          taskCase "only the leader has a time of last quorum contact, which does not advance without a majority"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use site = new Site(directory.Path, 3, [ 7L ], fastOptionsOn engine (TimeSpan.FromSeconds 10.))
                  do! site.Start()
                  let! leader = site.WaitForLeader(7L, site.Ids)
                  let lastQuorumContact (id: int64) = lastQuorumContact (site.Node(id).Group 7L)
                  let startedAt = TimeProvider.System.GetTimestamp()
                  do! await (waitForContactAfter (site.Node(leader).Group 7L) startedAt)

                  for other in others site leader do
                      let! none = awaitResult (lastQuorumContact other)
                      Expect.isFalse none.HasValue "it does not lead"

                  for other in others site leader do
                      do! site.Crash other

                  let crashedAt = TimeProvider.System.GetTimestamp()

                  let mutable leads = true

                  while leads do
                      let! contactAt = awaitResult (lastQuorumContact leader)
                      leads <- contactAt.HasValue
                      if leads then Expect.isLessThan contactAt.Value crashedAt "no later than a majority was there"
                      do! Task.Delay 5
              }

          taskCase "without a majority nothing is acknowledged, and calls fail in time"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use site = new Site(directory.Path, 3, [ 7L ], fastOptionsOn engine (TimeSpan.FromSeconds 1.))
                  do! site.Start()
                  let! leader = site.WaitForLeader(7L, site.Ids)
                  let! _ = put (site.Node(leader).Group 7L) "before" "1"

                  for other in others site leader do
                      do! site.Crash other

                  let group = site.Node(leader).Group 7L
                  let! outcome = barrier group
                  Expect.equal outcome.Failure GroupFailure.NoLeader "no linearizable read"
                  use limit = new CancellationTokenSource(TimeSpan.FromSeconds 2.)
                  let! write = awaitResult (group.ProposeAsync(PutCommand(bytes "lost", bytes "1", false), limit.Token).AsTask())
                  Expect.isNull write.Result "no write"
                  Expect.equal (get group "before") (Some("1", 1L)) "local reads go on"
              } ]

let private failover engine =
    testList
        "failover"
        [ taskCase "the loss of any node loses no acknowledged write, and writes continue"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use site = new Site(directory.Path, 3, [ 7L ], fastOptionsOn engine (TimeSpan.FromSeconds 10.))
                  do! site.Start()
                  let mutable written = 0L

                  for round in 1 .. Regatta.Testing.Scale.pick 4 40 do
                      let! leader = site.WaitForLeader(7L, site.Ids)
                      let victim = if round % 2 = 1 then leader else (others site leader).Head
                      let survivor = (others site victim).Head

                      for _ in 1..10 do
                          written <- written + 1L
                          let! revision = put (site.Node(survivor).Group 7L) $"key{written}" $"{written}"
                          Expect.equal revision written "one after the other"

                      do! site.Crash victim
                      written <- written + 1L
                      let! revision = put (site.Node(survivor).Group 7L) $"key{written}" $"{written}"
                      Expect.equal revision written "goes on, and repeats nothing"
                      let! _ = site.StartNode victim
                      let group = site.Node(victim).Group 7L
                      let! outcome = barrier group
                      Expect.isTrue outcome.Succeeded $"back: {outcome.Reason}"

                      for number in 1L .. written do
                          Expect.equal (get group $"key{number}") (Some($"{number}", number)) $"round {round}"
              }

          taskCase "calls to an unresponsive leader end when another one is elected"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use site = new Site(directory.Path, 3, [ 7L ], fastOptionsOn engine (TimeSpan.FromMinutes 10.))
                  do! site.Start()
                  let! leader = site.WaitForLeader(7L, site.Ids)
                  let follower = site.Node((others site leader).Head).Group 7L
                  let! _ = put follower "before" "1"

                  site.Network.Decide <-
                      fun from target _ -> if from = leader || target = leader then InMemoryNetwork.Held else InMemoryNetwork.Delivered

                  let reading = barrier follower
                  let! write = propose follower "held" "1"
                  Expect.equal write.Failure GroupFailure.Unknown "nobody knows what the old leader did with the write"
                  let! read = reading
                  Expect.isTrue read.Succeeded $"the read is put to the new leader: {read.Reason}"
                  site.Network.Decide <- fun _ _ _ -> InMemoryNetwork.Delivered
              }

          taskCase "a write that arrives after the leader stopped responding waits for the next one, and its outcome is known"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use site = new Site(directory.Path, 3, [ 7L ], fastOptionsOn engine (TimeSpan.FromMinutes 10.))
                  do! site.Start()
                  let! leader = site.WaitForLeader(7L, site.Ids)
                  let follower = site.Node((others site leader).Head).Group 7L
                  let! _ = put follower "before" "1"
                  site.Network.TimeSinceLastMessage <- fun _ target -> if target = leader then TimeSpan.FromMinutes 1. else TimeSpan.Zero

                  site.Network.Decide <-
                      fun from target _ -> if from = leader || target = leader then InMemoryNetwork.Held else InMemoryNetwork.Delivered

                  let! revision = put follower "after" "1"
                  Expect.equal revision 2L "it was written once"
                  site.Network.Decide <- fun _ _ _ -> InMemoryNetwork.Delivered
              }

          taskCase "a disconnected leader acknowledges no write and confirms no read, and its entries are replaced"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use site = new Site(directory.Path, 3, [ 7L ], fastOptionsOn engine (TimeSpan.FromSeconds 30.))
                  do! site.Start()
                  let! leader = site.WaitForLeader(7L, site.Ids)
                  let! _ = put (site.Node(leader).Group 7L) "key" "old"

                  for other in others site leader do
                      site.Network.Cut(leader, other)

                  let stale =
                      (site.Node(leader).Group 7L)
                          .ProposeAsync(PutCommand(bytes "key", bytes "stale", false), CancellationToken.None)
                          .AsTask()

                  let read = (site.Node(leader).Group 7L).ReadBarrierAsync(CancellationToken.None).AsTask()
                  let! next = site.WaitForLeader(7L, others site leader)
                  let! revision = put (site.Node(next).Group 7L) "key" "new"
                  Expect.equal revision 2L "the next revision is theirs"
                  // The new leader cannot be reached yet, and the old one is none.
                  Expect.isFalse read.IsCompleted "no read was confirmed"

                  for other in others site leader do
                      site.Network.Reconnect(leader, other)

                  let! outcome = awaitResult stale
                  // If it was appended to the log, its outcome is unknown; otherwise it was sent to the new leader and is applied.
                  if isNull outcome.Result then Expect.equal outcome.Failure GroupFailure.Unknown "not acknowledged"

                  let! confirmed = awaitResult read
                  Expect.isTrue confirmed.Succeeded "confirmed by the new leader"
                  Expect.isGreaterThanOrEqual (site.Node(leader).Group 7L).Reader.Revision 2L "which shows the new write"
              } ]

let private transfer engine =
    testList
        "transfer"
        [ taskCase "leadership can be transferred between any nodes during writes, none of which is lost or has an unknown outcome"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use site = new Site(directory.Path, 3, [ 7L ], fastOptionsOn engine (TimeSpan.FromSeconds 10.))
                  do! site.Start()
                  let! _ = site.WaitForLeader(7L, site.Ids)
                  use stop = new CancellationTokenSource()
                  let mutable written = 0L

                  let writer =
                      Task.Run<unit>(fun () ->
                          task {
                              let mutable number = 0

                              while not stop.IsCancellationRequested do
                                  number <- number + 1
                                  let! revision = put (site.Node(int64 (number % 3) + 1L).Group 7L) $"key{number}" "value"
                                  written <- revision
                          })

                  for round in 1 .. Regatta.Testing.Scale.pick 6 60 do
                      let target = int64 (round % 3) + 1L
                      let viaGroup = site.Node(int64 ((round + round / 3) % 3) + 1L).Group 7L
                      let! error = awaitResult ((viaGroup :> ITableGroup).MoveLeaderAsync(target, CancellationToken.None).AsTask())
                      Expect.isNull error $"round {round}, to {target}"
                      let! leader = site.WaitForLeader(7L, site.Ids)
                      Expect.equal leader target "as all see it"

                  do! stop.CancelAsync()
                  do! await writer
                  Expect.isGreaterThan written 0L "there were writes"
                  Expect.equal (site.Node(1L).Group 7L).Term (site.Node(2L).Group 7L).Term "one term"
              }

          taskCase "a leader whose table hangs in a write still transfers its leadership"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let hung, released = ref 0L, TaskCompletionSource()
                  let hang node _ (applied: AppliedState) = if node = hung.Value && applied.Revision > 0L then released.Task.Wait()
                  let watch = { noObserver with Applied = hang }
                  use site = new Site(directory.Path, 3, [ 7L ], fastOptionsOn engine (TimeSpan.FromSeconds 10.), watch)
                  do! site.Start()
                  let! leader = site.WaitForLeader(7L, site.Ids)
                  let group, next = site.Node(leader).Group 7L, site.Node((others site leader).Head)
                  hung.Value <- leader
                  let pending = put group "key" "first"

                  try
                      do! await (next.Group(7L).WaitForRevisionAsync(1L, CancellationToken.None).AsTask())
                      let! error = awaitResult (group.MoveLeaderAsync(next.Id, CancellationToken.None).AsTask())
                      Expect.isNull error "the obstacle"
                      let! _ = put (next.Group 7L) "key" "second"
                      Expect.isFalse pending.IsCompletedSuccessfully "the former leader has applied its write"
                  finally
                      released.SetResult()
              }

          taskCase "leadership is not transferred to an unreachable node, and the leader continues"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use site = new Site(directory.Path, 3, [ 7L ], fastOptionsOn engine (TimeSpan.FromSeconds 2.))
                  do! site.Start()
                  let! leader = site.WaitForLeader(7L, site.Ids)
                  let crashed = (others site leader).Head
                  do! site.Crash crashed

                  let! error =
                      awaitResult ((site.Node(leader).Group 7L :> ITableGroup).MoveLeaderAsync(crashed, CancellationToken.None).AsTask())

                  Expect.stringContains (nonNull error) "not reachable" "why"

                  let! nonMemberError =
                      awaitResult ((site.Node(leader).Group 7L :> ITableGroup).MoveLeaderAsync(9L, CancellationToken.None).AsTask())

                  Expect.stringContains (nonNull nonMemberError) "does not belong to this site" "why"
                  let! _ = put (site.Node(leader).Group 7L) "key" "value"
                  ()
              } ]

let private durability engine =
    testList
        "durability"
        [ taskCase "a write is acknowledged only after a majority has synced it"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use site = new Site(directory.Path, 3, [ 7L ], fastOptionsOn engine (TimeSpan.FromSeconds 10.))
                  do! site.Start()
                  let! leader = site.WaitForLeader(7L, site.Ids)
                  let! _ = put (site.Node(leader).Group 7L) "before" "1"
                  let gates = others site leader |> List.map (fun id -> site.Node(id).Gate)
                  use _ = gates[0].OpenAtEnd()
                  use _ = gates[1].OpenAtEnd()

                  for gate in gates do
                      gate.Close()

                  let write =
                      (site.Node(leader).Group 7L)
                          .ProposeAsync(PutCommand(bytes "key", bytes "value", false), CancellationToken.None)
                          .AsTask()
                  // Both have it before their disks and wait there.
                  do! await (Task.WhenAll [| for gate in gates -> gate.Reached |])
                  let! heartbeat = barrierOrTimeout (site.Node(leader).Group 7L)
                  Expect.isFalse heartbeat "not even an empty message is answered before the sync"
                  Expect.isFalse write.IsCompleted "nobody else has it on disk"
                  gates[0].Open()
                  let! outcome = awaitResult write
                  Expect.isNotNull outcome.Result "one of them is enough"
              }

          taskCase "a group that stops waits for its queued log writes, so that its log can be opened again at once"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use site = new Site(directory.Path, 3, [ 7L ], fastOptionsOn engine (TimeSpan.FromSeconds 10.))
                  do! site.Start()
                  let! leader = site.WaitForLeader(7L, site.Ids)
                  let! _ = put (site.Node(leader).Group 7L) "before" "1"
                  let follower = site.Node((others site leader).Head)
                  use _ = follower.Gate.OpenAtEnd()
                  follower.Gate.Close()
                  let! _ = put (site.Node(leader).Group 7L) "key" "value"
                  do! await follower.Gate.Reached
                  let stop = (follower.Group 7L).DisposeAsync().AsTask()
                  // This stop begins later, and takes the same steps, but its disk works.
                  do! await ((site.Node((others site leader)[1]).Group 7L).DisposeAsync().AsTask())
                  Expect.isFalse stop.IsCompleted "an entry is on its way to the disk"
                  follower.Gate.Open()
                  do! await stop
              }

          taskCase "the leader's own sync counts like any other: a commit does not wait for it if others are a majority"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use site = new Site(directory.Path, 3, [ 7L ], fastOptionsOn engine (TimeSpan.FromSeconds 10.))
                  do! site.Start()
                  let! leader = site.WaitForLeader(7L, site.Ids)
                  let! _ = put (site.Node(leader).Group 7L) "before" "1"
                  let gate = site.Node(leader).Gate
                  use _ = gate.OpenAtEnd()
                  gate.Close()

                  let write =
                      (site.Node(leader).Group 7L)
                          .ProposeAsync(PutCommand(bytes "key", bytes "value", false), CancellationToken.None)
                          .AsTask()

                  do! await gate.Reached
                  let follower = site.Node((others site leader).Head).Group 7L
                  // The others have it; still the leader says nothing before its own disk has it.
                  do!
                      await (
                          Task.Run(fun () ->
                              while follower.Log.LastIndex < 3L do
                                  Thread.Yield() |> ignore)
                      )

                  Expect.isFalse write.IsCompleted "not on the leader's disk"
                  gate.Open()
                  let! outcome = awaitResult write
                  Expect.isNotNull outcome.Result "then it is"
              } ]

/// What tables need of consensus, whichever engine it is.
let private testsOf (engine: ConsensusEngine) =
    testList (string engine) [ requests engine; failover engine; transfer engine; durability engine ]

let tests = testList "Site" [ testsOf ConsensusEngine.Raft; Tier.medium (testsOf DotNextEngine.Instance) ]
