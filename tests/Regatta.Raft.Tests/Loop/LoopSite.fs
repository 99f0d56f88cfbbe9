/// The loops of a site's nodes in one thread, with a clock, logs and a network that the test moves.
module Regatta.Raft.Tests.LoopSite

open System
open System.Collections.Generic
open Regatta.Raft.Core
open Regatta.Raft.Loop

/// Milliseconds; every look at it takes one microsecond.
type Clock() =
    inherit TimeProvider()
    let mutable now = 1_000_000L
    member _.Advance(milliseconds: int64) = now <- now + milliseconds * 1000L
    override _.TimestampFrequency = 1_000_000L

    override _.GetTimestamp() =
        now <- now + 1L
        now

/// <param name="bytes">Entries are not sent to a node that has more than this many to confirm.</param>
/// <param name="isEntry">Whether other nodes' entries can be read.</param>
let optionsWith (bytes: int64) isEntry =
    ConsensusLoopOptions(
        ElectionTimeout = TimeSpan.FromSeconds 1.,
        MaxElectionTimeout = TimeSpan.FromSeconds 1.5,
        HeartbeatInterval = TimeSpan.FromSeconds 0.2,
        MaxBytesInFlight = bytes,
        ToLogRecord = fun _ content -> if isEntry then content.ToArray() else null
    )

let options = optionsWith (16L <<< 20) true

/// A group's log on one node: numbers.
type Replica(node: int, group: int64) =
    let entries = List<int64>()
    let waiting = Queue<int64>()
    member _.Entries = List.ofSeq entries
    member val Committed = 0L with get, set
    member val HasWork = false with get, set
    member val RefusedCount = 0 with get, set

    /// How often a leader has said that a snapshot is needed.
    member val SnapshotOfferCount = 0 with get, set

    member val IsDiskFull = false with get, set

    /// The size in which this node sends each entry.
    member val EntryBytes = 8 with get, set

    member _.Propose(number: int64) = waiting.Enqueue number

    interface IReplica with
        member _.IsPreferredLeader = int (group % 3L) + 1 = node
        member _.ShouldDeferElection = false
        member replica.RefusesWritesOnFullDisk _ = replica.IsDiskFull
        member _.IsWriteRecord record = BitConverter.ToInt64(record, 0) <> 0L

        member replica.ProposeQueued core =
            while waiting.Count > 0 do
                let number = waiting.Dequeue()

                if core.Propose() = 0L then
                    replica.RefusedCount <- replica.RefusedCount + 1
                else
                    entries.Add number
                    replica.HasWork <- true

        member replica.Write(_: HardState) = replica.HasWork <- true

        member replica.WriteEmptyEntry _ =
            entries.Add 0L
            replica.HasWork <- true

        member replica.QueueLogWrite(first: int64, contents: ReadOnlySpan<byte[]>) =
            entries.RemoveRange(int first - 1, entries.Count - int first + 1)

            for content in contents do
                entries.Add(BitConverter.ToInt64(content, 0))

            replica.HasWork <- true

        member replica.Read index =
            ReadOnlyMemory(Array.append (BitConverter.GetBytes entries[int index - 1]) (Array.zeroCreate (replica.EntryBytes - 8)))

        member replica.OnCommitted index = replica.Committed <- index
        member _.OnLeadershipChanged _ = ()
        member _.OnAckSentToLeader(_, _) = ()
        member _.RefusesLeader(_, _) = false
        member _.OnDivergence(_, _) = failwith "no disk was put back"
        member replica.RequestSnapshot(_, _) = replica.SnapshotOfferCount <- replica.SnapshotOfferCount + 1

/// Three nodes with groups 1 to `count`.
type LoopSite(count: int, options: ConsensusLoopOptions) =
    let clock = Clock()
    let nodes = [ 1; 2; 3 ]
    let links = Dictionary<struct (int * int), Queue<ReadOnlyMemory<byte>>>()
    let members = Membership(NodeSet.Of nodes)

    do
        for from in nodes do
            for target in nodes do
                links[struct (from, target)] <- Queue()

    let sender from target =
        { new IPeerSender with
            member _.Node = target
            member _.IsConnected = true
            member _.Send(frame, _) = links[struct (from, target)].Enqueue frame }

    let loops =
        Map
            [ for node in nodes do
                  let peers =
                      [ for other in nodes do
                            if other <> node then sender node other ]

                  node, ConsensusLoop(node, peers, options, clock, ignore) ]

    let replicas =
        Map
            [ for node in nodes do
                  for group in 1..count do
                      (node, group), Replica(node, int64 group) ]

    let groups =
        Map
            [ for KeyValue((node, group), replica) in replicas do
                  let core = RaftCore(node, HardState(0L, 0), LogTermIndex(0L, 0L, members, []), 0L, loops[node].FlowControl)
                  (node, group), loops[node].Add(int64 group, core, replica) ]

    new(count) = LoopSite(count, options)
    member _.Nodes = nodes
    member _.Groups = [ 1..count ]
    member _.Clock = clock
    member _.UntilTick(node: int) = loops[node].TimeUntilTick
    member _.Replica(node: int, group: int) = replicas[node, group]
    member _.Group(node: int, group: int) = groups[node, group]

    /// Whether a frame arrives: from, to.
    member val CanDeliver: int -> int -> bool = (fun _ _ -> true) with get, set

    member val FrameCount = 0 with get, set
    member val SyncCount = 0 with get, set

    /// One step of a node, and a sync if something was written.
    member site.Step(node: int) =
        loops[node].Step()

        let written =
            [ for group in 1..count do
                  if replicas[node, group].HasWork then replicas[node, group] ]

        if not written.IsEmpty then
            for replica in written do
                replica.HasWork <- false

            site.SyncCount <- site.SyncCount + 1
            loops[node].OnSynced()

    /// Everything that is on its way arrives, or is lost.
    member site.Deliver() =
        for KeyValue(struct (from, target), wire) in links do
            while wire.Count > 0 do
                let frame = wire.Dequeue()
                site.FrameCount <- site.FrameCount + 1
                if site.CanDeliver from target then loops[target].Receive(from, frame)

    /// Steps and deliveries until nothing happens any more.
    member site.Settle() =
        let mutable hasProgress = true

        while hasProgress do
            for node in nodes do
                site.Step node

            hasProgress <- links.Values |> Seq.exists (fun wire -> wire.Count > 0)
            site.Deliver()

    member site.Run(milliseconds: int) =
        for _ in 1 .. milliseconds / 50 do
            clock.Advance 50L
            site.Settle()

    /// The node that leads a group as all others see it, if there is one.
    member _.Leader(group: int, among: int list) =
        match among |> List.map (fun node -> groups[node, group].View.Leader) |> List.distinct with
        | [ leader ] when leader <> 0 -> Some leader
        | _ -> None
