/// What the loop makes of many cores: shared syncs, frames and heartbeats, time-outs, and repaired losses.
module Regatta.Raft.Tests.LoopTests

open System
open System.Buffers
open System.Collections.Immutable
open Expecto
open Regatta.Raft.Core
open Regatta.Raft.Loop
open Regatta.Testing
open Regatta.Raft.Tests.LoopSite

let private started count =
    let site = LoopSite count
    site.Run 3000

    for group in site.Groups do
        Expect.isSome (site.Leader(group, site.Nodes)) $"a leader of group {group}"

    site

let private leaderOf (site: LoopSite) group = site.Leader(group, site.Nodes) |> Option.get

let private propose (site: LoopSite) group number =
    let leader = leaderOf site group
    site.Replica(leader, group).Propose number
    site.Group(leader, group).SchedulePropose()

/// All nodes have the same entries, and all of them are committed.
let private expectConverged (site: LoopSite) group =
    let logs = [ for node in site.Nodes -> site.Replica(node, group).Entries ]
    Expect.hasLength (List.distinct logs) 1 $"logs of group {group}"

    for node in site.Nodes do
        Expect.equal (site.Replica(node, group).Committed) (int64 logs.Head.Length) $"commit index of node {node}"

    logs.Head

let private fullFollower =
    testCase "a follower with a full disk stores no writes, keeps its leader, and catches up when it has room" (fun () ->
        let site = started 1
        let leader = leaderOf site 1
        let full = site.Replica(leader % 3 + 1, 1)
        let before = full.Entries
        full.IsDiskFull <- true

        for number in 1L .. 5L do
            propose site 1 number
            site.Run 1000

        Expect.equal (full.Entries, full.Committed) (before, int64 before.Length) "the full node's log"
        Expect.equal (site.Replica(leader, 1).Committed) (int64 before.Length + 5L) "the others commit"
        Expect.equal (leaderOf site 1) leader "the leader"
        Expect.isGreaterThan full.SnapshotOfferCount 0 "it asks for a snapshot that might fit"
        full.IsDiskFull <- false
        site.Run 1000
        Expect.equal (expectConverged site 1) (before @ [ 1L .. 5L ]) "without a further write")

let private random (entryBytes: int) seed =
    let draw = Random(seed: int)
    let site = LoopSite(5, optionsWith (if entryBytes = 8 then options.MaxBytesInFlight else 2L * int64 entryBytes) true)
    let mutable last = 0L
    site.Run 3000

    for node in site.Nodes do
        for group in site.Groups do
            site.Replica(node, group).EntryBytes <- entryBytes

    for _ in 1 .. Scale.pick 400 20_000 do
        match draw.Next 20 with
        | 0 ->
            let isolated = draw.Next 4
            site.CanDeliver <- fun from target -> from <> isolated && target <> isolated
        | 1 ->
            let percent = draw.Next 60
            site.CanDeliver <- fun _ _ -> draw.Next 100 >= percent
        | 2 -> site.Run(draw.Next 3000)
        | _ ->
            let node, group = draw.Next 3 + 1, draw.Next 5 + 1
            last <- last + 1L
            site.Replica(node, group).Propose last
            site.Group(node, group).SchedulePropose()
            if draw.Next 2 = 0 then site.Step node else site.Settle()

    site.CanDeliver <- fun _ _ -> true
    site.Run 10_000

    for group in site.Groups do
        propose site group (last + 1L)

    site.Run 1000

    for group in site.Groups do
        Expect.equal (List.last (expectConverged site group)) (last + 1L) $"the last entry of group {group} (seed {seed})"

/// A transfer during whose election some nodes do nothing for 700 ms, as with a slow disk.
/// <param name="slow">Selects them, given the target and the two voters.</param>
/// <param name="viaOldLeader">False: the target's request for a vote does not reach the former leader.</param>
let private slowTransfer (slow: int -> int list -> int list) viaOldLeader =
    let site = started 1
    let oldLeader = leaderOf site 1
    let term = site.Group(oldLeader, 1).View.Term
    let target = site.Nodes |> List.except [ oldLeader ] |> List.head

    let step nodes =
        List.iter site.Step nodes
        site.Deliver()

    site.Group(oldLeader, 1).TransferLeadership target
    step [ oldLeader ]
    site.CanDeliver <- fun from receiver -> viaOldLeader || (from, receiver) <> (target, oldLeader)
    step [ target ]
    Expect.equal (site.Group(target, 1).View.Term) (term + 1L) "the target's term"
    // The requests for votes are sent after the sync.
    step [ target ]
    site.CanDeliver <- fun _ _ -> true

    for _ in 1..14 do
        site.Clock.Advance 50L

        for _ in 1..10 do
            step (site.Nodes |> List.except (slow target (List.except [ target ] site.Nodes)))

    site.Run 3000
    Expect.equal (leaderOf site 1, site.Group(target, 1).View.Term) (target, term + 1L) "the leader and its term"

let private silent node =
    { new IPeerSender with
        member _.Node = node
        member _.IsConnected = true
        member _.Send(_, _) = () }

/// A frame of group 1.
let private frameWith number message (contents: ReadOnlyMemory<byte> array) =
    let body = ArrayBufferWriter<byte>()
    body.Write(ReadOnlySpan(Array.zeroCreate<byte> FrameHeader.EncodedBytes))
    Frame.WriteMessage(body, 1L, message, ReadOnlySpan contents)
    let bytes = body.WrittenSpan.ToArray()
    let header = FrameHeader(FrameFlags.None, 5UL, number, 0UL, 0L)
    Frame.WriteHeader(Span bytes, &header)
    ReadOnlyMemory bytes

let private frame number message = frameWith number message [||]

/// One node's end of a link, whose frames from the peer are written by the test.
type private ScriptedLink() =
    let sent = ResizeArray<FrameHeader>()

    let sender =
        { new IPeerSender with
            member _.Node = 2
            member _.IsConnected = true
            member _.Send(frame, _) = sent.Add(Frame.Read(1, 2, frame, options.ToLogRecord).Header) }

    let peer = Peer(sender, options.MaxBytesInFlight, Clock())

    member _.LastAckedFrameSentAt = peer.LastAckedFrameSentAt

    /// Returns the frame's number.
    member _.SendProbe(now: int64) =
        peer.ShouldRequestAck <- true
        peer.Flush now
        (Seq.last sent).Sequence

    /// Returns whether the frame was accepted.
    member _.Receive(session: uint64, sequence: int64, acked: int64) =
        let header = FrameHeader(FrameFlags.None, session, sequence, sent[0].SenderBootId, acked)
        let mutable hasLostFrames = false
        let isAccepted = peer.TryAccept(&header, 200L, &hasLostFrames)
        peer.PublishLastAckTime()
        isAccepted

let tests =
    testList
        "loop"
        [ fullFollower

          testCase "leaders are spread over the nodes" (fun () ->
              let site = started 30
              let led = site.Groups |> List.countBy (leaderOf site) |> List.map snd
              Expect.equal led.Length 3 "nodes that lead"
              Expect.all led (fun count -> count >= 5) $"groups of each: {led}")

          testCase "entries of all groups share a sync and a frame" (fun () ->
              let site = started 100
              let led = site.Groups |> List.filter (fun group -> leaderOf site group = 1)

              for group in led do
                  propose site group 7L

              let syncs, frames = site.SyncCount, site.FrameCount
              site.Step 1
              Expect.equal (site.SyncCount - syncs) 1 $"syncs for {led.Length} entries"
              site.Deliver()
              Expect.isLessThanOrEqual (site.FrameCount - frames) 4 "frames to two nodes, before and after the sync"
              site.Settle()

              for group in led do
                  Expect.equal (expectConverged site group) [ 0L; 7L ] "the log")

          testCase "a write takes six frames: its entry, two acknowledgements, and its commit" (fun () ->
              let site = started 1
              site.Settle()
              let frames = site.FrameCount
              propose site 1 7L
              site.Settle()
              Expect.equal (site.FrameCount - frames) 6 "frames"
              Expect.equal (expectConverged site 1) [ 0L; 7L ] "the log")

          testCase "an idle site sends the same frames for one group and for a hundred" (fun () ->
              let idle count =
                  let site = started count
                  site.Run 1000
                  let frames, syncs = site.FrameCount, site.SyncCount
                  site.Run 10_000
                  Expect.equal site.SyncCount syncs "nothing is written"
                  site.FrameCount - frames

              Expect.equal (idle 100) (idle 1) "frames in ten seconds")

          testCase "an idle node sleeps from one heartbeat to the next, and ticks more often when its leaders are silent" (fun () ->
              let site = started 100

              let maxSleep () =
                  List.max
                      [ for _ in 1..10 do
                            site.Run 50
                            site.UntilTick 1 ]

              Expect.isGreaterThan (maxSleep ()) (options.HeartbeatInterval * 0.9) "idle"
              site.CanDeliver <- fun _ target -> target <> 1
              site.Run 1500
              Expect.isLessThanOrEqual (maxSleep ()) (options.HeartbeatInterval / 4.) "without leaders")

          testCase "nodes whose heartbeats were apart fall into step" (fun () ->
              let site = started 3

              for group in site.Groups do
                  site.Group(leaderOf site group, group).ConfirmLeadershipAsync() |> ignore
                  site.Run 50

              site.Run 1000

              let hasFrames _ =
                  let before = site.FrameCount
                  site.Run 50
                  site.FrameCount > before

              Expect.isLessThanOrEqual (List.filter hasFrames [ 1..40 ]).Length 10 "moments with frames in ten intervals")

          testCase "a frame keeps its bytes while later ones are written" (fun () ->
              let buffer = FrameBuffer()

              let contents =
                  [ 1; 40_000; 40_000; 0; 3_000_000; 100_000; 100_000; 5_000_000; 7 ]
                  |> List.mapi (fun seed size -> Array.init size (fun i -> byte (seed + i)))

              let frames =
                  [ for content in contents do
                        Buffers.BuffersExtensions.Write(buffer, ReadOnlySpan content)
                        fst (buffer.TakeFrame()) ]

              Expect.isTrue (frames |> List.map _.ToArray() = contents) "the frames")

          testCase "one round confirms the leadership of all groups" (fun () ->
              let site = started 100
              let led = site.Groups |> List.filter (fun group -> leaderOf site group = 1)
              // Heartbeats that are almost due join the first round.
              site.Group(1, led.Head).ConfirmLeadershipAsync() |> ignore
              site.Settle()
              let waiting = [ for group in led -> site.Group(1, group).ConfirmLeadershipAsync() ]
              let frames = site.FrameCount
              site.Step 1
              Expect.all waiting (fun barrier -> not barrier.IsCompleted) "nobody has answered yet"
              site.Settle()
              Expect.all waiting (fun barrier -> barrier.IsCompletedSuccessfully && barrier.Result) "confirmed"
              Expect.isLessThanOrEqual (site.FrameCount - frames) 6 "frames")

          testCase "a late frame from before a peer's restart voids the acknowledgement of its later session" (fun () ->
              let link = ScriptedLink()
              let probe = link.SendProbe 100L
              link.Receive(session = 7UL, sequence = 1L, acked = probe) |> ignore
              Expect.equal link.LastAckedFrameSentAt 100L "after the answer of the restarted peer"
              link.Receive(session = 5UL, sequence = 1L, acked = 0L) |> ignore
              Expect.equal link.LastAckedFrameSentAt 0L "after the late frame")

          testCase "a peer that a late frame has displaced is heard again, and its earlier session is not" (fun () ->
              let link = ScriptedLink()
              let earlierProbe = link.SendProbe 100L
              link.Receive(session = 7UL, sequence = 1L, acked = earlierProbe) |> ignore
              link.Receive(session = 5UL, sequence = 1L, acked = 0L) |> ignore
              Expect.isFalse (link.Receive(session = 7UL, sequence = 2L, acked = earlierProbe)) "a frame that could be late"
              let laterProbe = link.SendProbe 150L
              Expect.isTrue (link.Receive(session = 7UL, sequence = 3L, acked = laterProbe)) "the answer to a later frame"
              Expect.equal link.LastAckedFrameSentAt 150L "its acknowledgement"
              Expect.isFalse (link.Receive(session = 5UL, sequence = 2L, acked = earlierProbe)) "another late frame")

          testCase "a leader that is cut off confirms nothing and steps down, and the others elect another one" (fun () ->
              let site = started 1
              let oldLeader = leaderOf site 1
              let others = site.Nodes |> List.except [ oldLeader ]
              site.CanDeliver <- fun from target -> from <> oldLeader && target <> oldLeader
              let reading = site.Group(oldLeader, 1).ConfirmLeadershipAsync()
              site.Run 4000
              Expect.isTrue (reading.IsCompletedSuccessfully && not reading.Result) "the read is refused"
              Expect.isFalse (site.Group(oldLeader, 1).View.IsReadyLeader) "it does not lead"
              let next = site.Leader(1, others)
              Expect.isTrue (next.IsSome && next <> Some oldLeader) "the next leader"
              site.CanDeliver <- fun _ _ -> true
              site.Run 1000
              Expect.equal (leaderOf site 1) next.Value "it stays when the former one is back")

          testCase "nodes that have voted wait for a slow candidate" (fun () -> slowTransfer (fun target _ -> [ target ]) true)
          testCase "a former leader that has not voted waits for a slow candidate" (fun () ->
              slowTransfer (fun target _ -> [ target ]) false)
          testCase "a candidate waits for slow voters" (fun () -> slowTransfer (fun _ voters -> voters) true)

          testCase "nodes that hear nothing know no leader, until they hear from it again" (fun () ->
              let site = started 1
              let leader = leaderOf site 1
              site.CanDeliver <- fun _ _ -> false
              site.Run 4000
              Expect.all site.Nodes (fun node -> site.Group(node, 1).View.Leader = 0) "nobody leads"
              site.CanDeliver <- fun _ _ -> true
              site.Run 4000
              let next = leaderOf site 1
              Expect.all site.Nodes (fun node -> site.Group(node, 1).View.Leader = next) $"the leader, which was {leader}")

          testCase "a message with the maximum term moves a group's term only a little" (fun () ->
              let loop = ConsensusLoop(1, [ silent 2; silent 3 ], options, Clock(), ignore)
              let core = RaftCore(1, HardState(1L, 0), LogTermIndex(0L, 0L, Membership(NodeSet.Of [ 1; 2; 3 ]), []), 0L, loop.FlowControl)
              let group = loop.Add(1L, core, Replica(1, 1L))

              for number in 1L .. 3L do
                  loop.Receive(2, frame number (Message(MessageKind.Vote, 2, 1, TermBound.MaxTerm)))
                  loop.Step()
                  Expect.equal group.View.Term (1L + number * TermBound.MaxIncrease) "the term")

          testCase "a member that needs a snapshot is told again, because it may have failed to fetch one" (fun () ->
              let site = started 1
              let leader = leaderOf site 1
              let offline = site.Nodes |> List.except [ leader ] |> List.head
              site.CanDeliver <- fun from target -> from <> offline && target <> offline

              for number in 1L .. 5L do
                  propose site 1 number
                  site.Settle()

              let compacting = site.Group(leader, 1).RunAsync(fun core -> core.Compact core.CommitIndex)
              site.Settle()
              compacting.GetAwaiter().GetResult()
              site.CanDeliver <- fun _ _ -> true
              site.Run 5000
              Expect.isGreaterThan (site.Replica(offline, 1).SnapshotOfferCount) 2 "offers in five seconds"
              Expect.equal (leaderOf site 1) leader "it leads all the time")

          testCase "a leader's group that stops has a successor, although its node goes on" (fun () ->
              let site = started 1
              let oldLeader = leaderOf site 1
              let stopping = site.Group(oldLeader, 1).RemoveAsync()
              site.Run 3000
              stopping.GetAwaiter().GetResult()
              let next = site.Leader(1, List.except [ oldLeader ] site.Nodes)
              Expect.isTrue (next.IsSome && next <> Some oldLeader) $"the next leader: {next}")

          testCase "a slow follower gets large entries a few at a time and in turns, and a small entry passes them" (fun () ->
              let site = started 9
              let leader = leaderOf site 1
              let small, flooded = 1, [ 4; 7 ]
              let slow, fast = leader % 3 + 1, (leader + 1) % 3 + 1
              let count group = site.Replica(slow, group).Entries.Length - 1
              Expect.allEqual (flooded |> List.map (leaderOf site)) leader "one node leads the three groups"

              for group in flooded do
                  site.Replica(leader, group).EntryBytes <- 500_000

                  for number in 1L .. 10L do
                      propose site group number

              let exchange () =
                  for node in [ leader; fast; leader ] do
                      site.Step node
                      site.Deliver()

              exchange ()
              propose site small 1L
              exchange ()
              site.Step slow
              Expect.equal (count small) 1 "small entries in the first sync"
              Expect.isLessThanOrEqual (List.sumBy count flooded) 3 "large entries in the first sync"

              let slowSync _ =
                  let before = List.sumBy count flooded
                  site.Clock.Advance 300L
                  site.Deliver()
                  exchange ()
                  site.Step slow
                  List.sumBy count flooded - before

              Expect.equal (List.init 6 slowSync) [ 2; 1; 1; 1; 1; 1 ] "large entries in later syncs, as the window shrinks"

              Expect.all (List.map count flooded) (fun entries -> entries >= 3) "each group has had its turns"
              site.Run 1000

              for group in flooded do
                  Expect.equal (expectConverged site group) [ 0L .. 10L ] "all entries")

          testCase "leaders stay while other nodes are too slow for the entries of all groups" (fun () ->
              let site = LoopSite(60, optionsWith 500L true)
              site.Run 3000
              let terms () = [ for group in site.Groups -> site.Group(1, group).View.Term ]
              let before = terms ()

              for number in 1L .. 100L do
                  for group in site.Groups do
                      propose site group number

                  site.Run 50

              Expect.equal (terms ()) before "no election"
              site.Run 5000

              for group in site.Groups do
                  Expect.equal (List.last (expectConverged site group)) 100L "the last entry")

          testCase "a frame with an entry that cannot be read is refused" (fun () ->
              let message = Message(MessageKind.Append, 2, 1, 1L, Entries = ImmutableArray.Create(EntryHeader 1L))
              let validFrame = frameWith 1L message [| ReadOnlyMemory [| 1uy |] |]
              let loopWith isEntry = ConsensusLoop(1, [ silent 2 ], optionsWith 1000L isEntry, Clock(), ignore)
              (loopWith true).Receive(2, validFrame)
              Expect.throwsT<IO.InvalidDataException> (fun () -> (loopWith false).Receive(2, validFrame)) "refused")

          testCase "malformed frames are refused" (fun () ->
              let loop = ConsensusLoop(1, [ silent 2 ], options, Clock(), ignore)
              let validFrame = (frame 1L (Message(MessageKind.Vote, 2, 1, 5L))).ToArray()

              for bytes in
                  [ [||]
                    [| 9uy |]
                    Array.truncate 20 validFrame
                    Array.truncate (validFrame.Length - 1) validFrame
                    Array.append validFrame [| 1uy |] ] do
                  Expect.throwsT<IO.InvalidDataException> (fun () -> loop.Receive(2, ReadOnlyMemory bytes)) $"{bytes.Length} bytes")

          for number in 1 .. Scale.pick 8 200 do
              testCase $"after losses, cuts and pauses all nodes agree ({number})" (fun () -> random 8 (Seed.current + number))

              testCase $"after losses, cuts and pauses all nodes agree, although their windows keep filling ({number})" (fun () ->
                  random 70_000 (Seed.current + number)) ]
