/// Tests of heartbeats, which idle leaders send in one message for all of their groups.
module Regatta.Tables.Tests.HeartbeatTests

open System
open System.Collections.Concurrent
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Transport
open Regatta.RaftLog.Engines
open Regatta.Raft.DotNext
open Regatta.Tables.Groups
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.FakePeers
open Regatta.Tables.Tests.InMemorySite

let private dotNext (group: TableGroup) = group.Consensus :?> DotNextConsensus

let private clock = TimeProvider.System
let private timestampAfter (time: TimeSpan) = clock.GetTimestamp() + int64 (time.TotalSeconds * float clock.TimestampFrequency)

/// Both followers know the last entry and no message is on its way; only one of them knows that it is committed.
let private hasAllReplies (fake: GroupWithFakePeers) (sentIndexes: ConcurrentDictionary<int64, int64>) =
    [ 2L; 3L ]
    |> List.forall (fun node ->
        sentIndexes.TryGetValue node = (true, fake.Group.Log.LastIndex)
        && (dotNext fake.Group).CreateHeartbeat(node, timestampAfter noTimerOptions.HeartbeatInterval).HasValue)

let private group = 7L
let private heartbeatOf (fake: GroupWithFakePeers) = Heartbeat(group, fake.Group.Term, fake.Group.Log.LastIndex, fake.Group.Log.CommitIndex)

/// Node 1 is leader and has committed a write, and both followers have answered. Each later message to node 2 is reported.
let private asLeader (test: GroupWithFakePeers -> (unit -> Task) -> Task<unit>) () =
    task {
        use directory = new TempDirectory()
        use fake = new GroupWithFakePeers(directory.Path, 3, noTimerOptions)
        do! fake.SeedLog(3L, [ [||] ])
        do! fake.Start()
        Expect.isFalse ((dotNext fake.Group).Tick(clock.GetTimestamp())) "it does not lead yet"
        do! fake.BecomeLeader()
        let sentIndexes = ConcurrentDictionary<int64, int64>()

        for node in [ 2L; 3L ] do
            let onAppend request =
                sentIndexes[node] <- lastIndex request
                acceptAll request

            fake.SetPeer(node, { acceptingPeer with Append = onAppend })

        let! _ = put fake.Group "key" "value"

        let mutable waited = 0

        while not (hasAllReplies fake sentIndexes) do
            do! Task.Delay 1
            waited <- waited + 1

            // A broadcast skips a member that is still busy with the previous one. That member would say so with its next heartbeat.
            if waited % 1000 = 0 then
                (dotNext fake.Group).OnHeartbeatReply(2L, heartbeatOf fake, HeartbeatReply(fake.Group.Term, false), clock.GetTimestamp())

        let next = ref (TaskCompletionSource())

        let onAppend request =
            next.Value.TrySetResult() |> ignore
            acceptAll request

        fake.SetPeer(2L, { acceptingPeer with Append = onAppend })

        let round () =
            next.Value <- TaskCompletionSource()
            next.Value.Task

        do! test fake round
    }

/// DotNext may miss a call while a round begins, and a later term while one ends. A member says the same with every heartbeat.
let rec private replyUntil (received: Task) (answer: unit -> unit) : Task =
    task {
        answer ()
        let! _ = Task.WhenAny(received, Task.Delay 100)
        if not received.IsCompleted then do! replyUntil received answer
    }

let private lastQuorumContact (fake: GroupWithFakePeers) = fake.Group.GetLastQuorumContactAsync(CancellationToken.None).AsTask()

/// So long after what was said last, and shortly after a majority has been heard of.
let private followed (fake: GroupWithFakePeers) time =
    let now = timestampAfter time

    for node in [ 2L; 3L ] do
        (dotNext fake.Group).OnHeartbeatReply(node, heartbeatOf fake, HeartbeatReply(fake.Group.Term, true), now)

    now

let private leaders =
    testList
        "a leader"
        [ taskCase "sends its last entry and commit index, if no other message has done that recently"
          <| asLeader (fun fake _ ->
              task {
                  let now = clock.GetTimestamp()
                  Expect.isTrue ((dotNext fake.Group).Tick now) "it leads"
                  Expect.isFalse ((dotNext fake.Group).CreateHeartbeat(2L, now).HasValue) "node 2 has just been told"
                  let due = (dotNext fake.Group).CreateHeartbeat(2L, timestampAfter noTimerOptions.HeartbeatInterval)
                  Expect.equal due (Nullable(heartbeatOf fake)) "what node 2 is told"
              })

          taskCase "sends AppendEntries and no heartbeats while an entry is not committed: if they hang, another node should lead"
          <| asLeader (fun fake _ ->
              task {
                  for node in [ 2L; 3L ] do
                      fake.SetPeer(node, { acceptingPeer with Append = (fun _ -> hangs) })

                  let committed = fake.Group.Log.CommitIndex
                  let writing = fake.Group.ProposeAsync(ProposalLog.put 1 1, CancellationToken.None).AsTask()

                  while fake.Group.Log.LastIndex = committed do
                      do! Task.Delay 1

                  Expect.isFalse ((dotNext fake.Group).Tick(clock.GetTimestamp())) "no heartbeats"
                  Expect.isFalse writing.IsCompleted "nobody has it"
              })

          taskCase "broadcasts AppendEntries if a majority was silent for an election timeout"
          <| asLeader (fun fake round ->
              task {
                  let roundStarted = round ()
                  Expect.isFalse ((dotNext fake.Group).Tick(timestampAfter noTimerOptions.ElectionTimeout)) "no heartbeats"
                  do! await roundStarted
              })

          taskCase "broadcasts AppendEntries periodically"
          <| asLeader (fun fake round ->
              task {
                  let early = followed fake (0.9 * noTimerOptions.IdleAppendInterval)
                  Expect.isTrue ((dotNext fake.Group).Tick early) "heartbeats will do"
                  Expect.isFalse ((dotNext fake.Group).CreateHeartbeat(2L, early) = Nullable()) "and are due"
                  let roundStarted = round ()
                  Expect.isTrue ((dotNext fake.Group).Tick(followed fake noTimerOptions.IdleAppendInterval)) "a round, and heartbeats"
                  do! await roundStarted
              })

          taskCase "sends no heartbeats if a requested broadcast does not start, so that another node can take over"
          <| asLeader (fun fake _ ->
              task {
                  let roundStarted = TaskCompletionSource TaskCreationOptions.RunContinuationsAsynchronously
                  let mutable requestCount = 0

                  let hangs' _ =
                      if Interlocked.Increment &requestCount = 2 then roundStarted.SetResult()

                      hangs

                  for node in [ 2L; 3L ] do
                      fake.SetPeer(node, { acceptingPeer with Append = hangs' })

                  let rejection = HeartbeatReply(fake.Group.Term, false)
                  (dotNext fake.Group).OnHeartbeatReply(2L, heartbeatOf fake, rejection, clock.GetTimestamp())
                  do! await roundStarted.Task
                  // That one does not end; this one cannot begin.
                  (dotNext fake.Group).OnHeartbeatReply(2L, heartbeatOf fake, rejection, clock.GetTimestamp())

                  Expect.isTrue
                      ((dotNext fake.Group).Tick(followed fake (0.9 * noTimerOptions.ElectionTimeout)))
                      "for a while heartbeats go on"

                  Expect.isFalse ((dotNext fake.Group).Tick(followed fake (1.1 * noTimerOptions.ElectionTimeout))) "and not for ever"
              })

          taskCase "does not queue heartbeats for a node that does not answer"
          <| asLeader (fun fake _ ->
              task {
                  let answers = Collections.Concurrent.ConcurrentQueue<TaskCompletionSource<ReadOnlyMemory<byte>>>()

                  let peer node =
                      { new IPeer with
                          member _.NodeId = node
                          member _.IsConnected = true
                          member _.Connection = null
                          member _.TimeSinceLastMessage = TimeSpan.Zero

                          member _.CallAsync(_, method, _, _) =
                              Expect.equal method PeerMethod.Heartbeats "what it is told"
                              let answer = TaskCompletionSource<ReadOnlyMemory<byte>>()
                              answers.Enqueue answer
                              answer.Task }

                  let ahead =
                      { new TimeProvider() with
                          member _.GetTimestamp() = followed fake (noTimerOptions.ElectionTimeout / 2.)
                          member _.TimestampFrequency = clock.TimestampFrequency }

                  let heartbeats =
                      HeartbeatBatcher(
                          SiteMembers(1L, [ 1L; 2L ], peer),
                          (fun () -> [ dotNext fake.Group ]),
                          TimeSpan.FromMinutes 1.,
                          ahead
                      )

                  for _ in 1..5 do
                      heartbeats.Send()

                  Expect.equal answers.Count 3 "unanswered"

                  match answers.TryDequeue() with
                  | true, first -> first.SetResult(HeartbeatReply.Encode [ HeartbeatReply(fake.Group.Term, true) ] |> ReadOnlyMemory)
                  | _ -> failtest "it was not told"

                  let again () =
                      heartbeats.Send()
                      answers.Count = 3

                  while not (again ()) do
                      do! Task.Delay 1
              })

          taskCase "has the followers that answered its heartbeats, since the time of sending"
          <| asLeader (fun fake _ ->
              task {
                  let answer term = HeartbeatReply(term, true)
                  let term = fake.Group.Term
                  // Later than the write, whose answers may be noted only now.
                  (dotNext fake.Group).OnHeartbeatReply(3L, heartbeatOf fake, answer term, clock.GetTimestamp())
                  let! before = lastQuorumContact fake
                  (dotNext fake.Group).OnHeartbeatReply(2L, heartbeatOf fake, answer 0L, timestampAfter (TimeSpan.FromMinutes 1.))
                  let! after = lastQuorumContact fake
                  Expect.equal after before "node 2 has said nothing"
                  let sent = timestampAfter (TimeSpan.FromMinutes 2.)
                  (dotNext fake.Group).OnHeartbeatReply(2L, heartbeatOf fake, answer term, sent)
                  let! after = lastQuorumContact fake
                  Expect.isGreaterThan after.Value before.Value "two of three"
              })

          taskCase "broadcasts AppendEntries if a member lacks entries, and steps down if it has a later term"
          <| asLeader (fun fake round ->
              task {
                  let heartbeat = heartbeatOf fake
                  let term = heartbeat.Term
                  let answers reply () = (dotNext fake.Group).OnHeartbeatReply(2L, heartbeat, reply, clock.GetTimestamp())

                  for reply in [ HeartbeatReply(term - 1L, false); HeartbeatReply(term, false) ] do
                      do! await (replyUntil (round ()) (answers reply))

                  let followed =
                      task {
                          while fake.Group.Term = term do
                              do! Task.Delay 1
                      }

                  do! await (replyUntil followed (answers (HeartbeatReply(term + 1L, false))))
              })

          taskCase "steps down when it learns of a later term"
          <| asLeader (fun fake _ ->
              task {
                  let before = heartbeatOf fake
                  let! _ = fake.Append(2L, before.Term + 1L, (before.LastIndex, before.Term), before.Commit, [])
                  Expect.isFalse ((dotNext fake.Group).Tick(clock.GetTimestamp())) "it does not lead"

                  Expect.isFalse
                      ((dotNext fake.Group).CreateHeartbeat(3L, timestampAfter noTimerOptions.HeartbeatInterval).HasValue)
                      "and says nothing of the kind"
              }) ]

let private receive (fake: GroupWithFakePeers) from (heartbeats: Heartbeat list) =
    task {
        let find id : DotNextConsensus | null = if id = group then dotNext fake.Group else null
        let message = ReadOnlyMemory(Heartbeat.Encode heartbeats)

        let! answer =
            HeartbeatBatcher.ReceiveAsync(from, message, find, TimeSpan.FromMinutes 1., clock, CancellationToken.None).AsTask()

        return HeartbeatReply.Decode(answer, heartbeats.Length) |> List.ofArray
    }

/// Node 1 has two entries of term 3, of which none is known to be committed.
let private asFollower (test: GroupWithFakePeers -> Task<unit>) () =
    task {
        use directory = new TempDirectory()
        use fake = new GroupWithFakePeers(directory.Path, 3, noTimerOptions)
        do! fake.SeedLog(3L, [ [||]; [||] ])
        do! fake.Start()
        do! test fake
    }

let private members =
    testList
        "a member"
        [ taskCase "that has the last entry follows, and updates its commit index"
          <| asFollower (fun fake ->
              task {
                  let! replies = receive fake 2L [ Heartbeat(group, 3L, 2L, 1L) ]
                  Expect.equal replies [ HeartbeatReply(3L, true) ] "its answer"
                  Expect.equal fake.Group.LeaderNodeId 2L "whom it follows"
                  do! await (fake.WaitForApplied 1L)
                  Expect.equal fake.Group.Log.CommitIndex 1L "and no more"
              })

          taskCase "that lacks the last entry says so, and does not update its commit index"
          <| asFollower (fun fake ->
              task {
                  let! replies = receive fake 2L [ Heartbeat(group, 3L, 3L, 3L) ]
                  Expect.equal replies [ HeartbeatReply(3L, false) ] "its answer"
                  let! replies = receive fake 2L [ Heartbeat(group, 4L, 2L, 2L) ]
                  Expect.isFalse replies.Head.IsAccepted "of that index, but of another term"
                  Expect.equal fake.Group.Log.CommitIndex 0L "committed"
              })

          taskCase "that has a later term says so"
          <| asFollower (fun fake ->
              task {
                  let! replies = receive fake 2L [ Heartbeat(group, 2L, 2L, 2L) ]
                  Expect.equal replies [ HeartbeatReply(3L, false) ] "its answer"
                  Expect.equal (fake.Group.LeaderNodeId, fake.Group.Log.CommitIndex) (0L, 0L) "it does not follow"
              })

          taskCase "that is not reachable does not affect the others"
          <| asFollower (fun fake ->
              task {
                  let! replies = receive fake 2L [ Heartbeat(group + 1L, 3L, 2L, 1L); Heartbeat(group, 3L, 2L, 1L) ]
                  Expect.equal replies [ HeartbeatReply(); HeartbeatReply(3L, true) ] "the answers"
              })

          taskCase "that is stuck does not delay the others"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use fake = new GroupWithFakePeers(directory.PathOf "stuck", 3, noTimerOptions)
                  use other = new GroupWithFakePeers(directory.PathOf "free", 3, noTimerOptions)

                  for each in [ fake; other ] do
                      do! each.SeedLog(3L, [ [||]; [||] ])
                      do! each.Start()

                  let stuck, free = fake.Group, other.Group
                  use _ = fake.Gate.OpenAtEnd()
                  fake.Gate.Close()
                  // A later term has to be stored.
                  let waiting = fake.Append(2L, 103L, (0L, 0L), 0L, [])
                  do! await fake.Gate.Reached
                  let find id : DotNextConsensus | null = dotNext (if id = 7L then stuck else free)
                  let heartbeats = [ Heartbeat(7L, 3L, 2L, 0L); Heartbeat(8L, 3L, 2L, 0L) ]
                  let message = ReadOnlyMemory(Heartbeat.Encode heartbeats)
                  let timeout = TimeSpan.FromSeconds 2.
                  let receiving = HeartbeatBatcher.ReceiveAsync(2L, message, find, timeout, clock, CancellationToken.None)
                  let! answer = awaitResult (receiving.AsTask())
                  let replies = HeartbeatReply.Decode(answer, 2)
                  Expect.equal replies[0] (HeartbeatReply()) "the one that is stuck"
                  Expect.equal replies[1] (HeartbeatReply(3L, true)) "the other"
                  Expect.isFalse waiting.IsCompleted "still"
                  let! again = awaitResult ((dotNext stuck).OnHeartbeatAsync(2L, heartbeats[0], CancellationToken.None).AsTask())
                  Expect.equal again (HeartbeatReply()) "the next one does not wait behind it"
              } ]

let private refuses name (decode: byte array -> unit) (message: byte array) =
    testCase name (fun () -> Expect.throwsT<InvalidDataException> (fun () -> decode message) "it is refused")

let private messages =
    let numbers (values: int64 list) = PeerMessageCodec.EncodeNumbers(ReadOnlySpan(Array.ofList values))
    let heartbeats message = Heartbeat.Decode(ReadOnlyMemory message) |> ignore
    let replies message = HeartbeatReply.Decode(ReadOnlyMemory message, 2) |> ignore

    testList
        "a message"
        [ refuses "with a heartbeat that is cut off" heartbeats (numbers [ 7L; 1L; 1L ])
          refuses "that is cut off" heartbeats (numbers [ 7L; 1L; 1L; 1L ] |> Array.take 30)
          refuses "that answers less than was asked" replies (numbers [ 1L; 1L ])
          refuses "with an answer that is cut off" replies (numbers [ 1L; 1L; 1L ]) ]

let rec private waitForQuorumContact (long: int64) (group: TableGroup) : Task =
    task {
        let! contactAt = group.GetLastQuorumContactAsync(CancellationToken.None).AsTask()

        if not (contactAt.HasValue && contactAt.Value > long) then
            do! Task.Delay 20
            do! waitForQuorumContact long group
    }

let private keepsItsLeader =
    taskCase "an idle site keeps its leaders by heartbeats for much longer than an election timeout"
    <| fun () ->
        task {
            use directory = new TempDirectory()
            use site = new HostedSite.HostedSite(directory.Path, 3L, DotNextEngine.Instance)

            do! site.Start 7L

            for group in [ 8L; 9L ] do
                for id in site.Ids do
                    let! _ = awaitResult (site.StartGroup(id, group))
                    ()

            let! leaders = Task.WhenAll [| for group in [ 7L; 8L; 9L ] -> site.WaitForLeader(group, site.Ids) |]
            let groups = [| for group, leader in Array.zip [| 7L; 8L; 9L |] leaders -> site.Table(leader, group) |]
            let terms = groups |> Array.map _.Term
            let long = timestampAfter (3. * fastOptions.MaxElectionTimeout)

            for group in groups do
                do! await (waitForQuorumContact long group)

            Expect.equal (groups |> Array.map _.Term) terms "nobody else has stood"

            let leader = leaders[0]
            let other = site.Ids |> List.find ((<>) leader)
            let peer = nonNull (site.Node(leader).Host.Context.Members.GetPeer other)
            let heartbeat = Heartbeat(7L, terms[0], groups[0].Log.LastIndex, groups[0].Log.CommitIndex)
            let message = ReadOnlyMemory(Heartbeat.Encode [ heartbeat ])
            let! answer = awaitResult (peer.CallAsync(0L, PeerMethod.Heartbeats, message, CancellationToken.None))
            Expect.sequenceEqual (HeartbeatReply.Decode(answer, 1)) [ HeartbeatReply(terms[0], true) ] "what another node answers"
        }

let tests = testList "heartbeats" [ leaders; members; messages; Regatta.Testing.Tier.medium (testSequenced keepsItsLeader) ]
