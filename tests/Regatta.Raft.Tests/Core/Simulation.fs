/// Cores with random inputs: messages late, repeated and reordered, crashes, lost disks, changes of members, compaction, snapshots and transfers. In the end, when nothing fails any
/// more, all members must have one log.
module Regatta.Raft.Tests.Simulation

open System
open System.Collections.Generic
open System.Collections.Immutable
open Regatta.Raft.Core

exception InvariantViolated of rule: string * detail: string

type Settings =
    {
        /// Messages of one pair keep their order, and are lost only with their connection.
        IsFifo: bool
        LosesDisks: bool
        /// The nodes do not agree who the first members are: some know one more voter. Then the first change writes down what its leader
        /// believes. See docs/design/consensus.md#membership.
        FirstMembersDiffer: bool
        Steps: int
    }

/// A fetch of a snapshot: from whom, and what was received.
[<NoEquality; NoComparison>]
type Fetch =
    | Requested of source: int * index: int64
    | Received of index: int64 * term: int64 * members: struct (Membership * Map<int, int>) * sourceTerm: int64

[<NoEquality; NoComparison>]
type Node =
    {
        Core: RaftCore
        Disk: LogTermIndex
        /// Up to where the state on disk has the log.
        Applied: int64
        Writing: (LogEndMarker * LogTermIndex) voption
        Fetch: Fetch voption
        /// How many disks the node has had.
        DiskCount: int
    }

type Simulation(seed: int, settings: Settings, trace: string -> unit) =
    let random = Random seed
    let ids = [ 1..5 ]
    let founderCount = 2 + random.Next 3
    let options = FlowControlOptions(MaxEntriesPerMessage = 1 + random.Next 4, MaxEntriesInFlight = 1 + random.Next 8)
    let first = Membership(NodeSet.Of [ 1..founderCount ])
    let network = List<Message>()
    let cut = HashSet<struct (int * int)>()
    let pair a b = struct (min a b, max a b)
    /// What the entry with that index and term means: the members, and the number of each one's disk.
    let changes = Dictionary<struct (int64 * int64), struct (Membership * Map<int, int>)>()
    let leadersByTerm = Dictionary<int64, int>()
    let mutable restores = 0
    /// Term of each committed entry, and the term in which it was committed.
    let committed = SortedDictionary<int64, struct (int64 * int64)>()
    let chance percent = random.Next 100 < percent
    let fail rule detail = raise (InvariantViolated(rule, detail))

    let start id disks (log: LogTermIndex) (hardState: HardState) applied =
        { Core = RaftCore(id, hardState, LogTermIndex log, applied, options)
          Disk = log
          Applied = applied
          Writing = ValueNone
          Fetch = ValueNone
          DiskCount = disks }

    let nodes =
        [| for id in 0..5 ->
               let members =
                   if settings.FirstMembersDiffer && id >= 1 && id <= founderCount + 1 && random.Next 2 = 0 then
                       Membership(first.Voters.With(founderCount + 1))
                   elif id >= 1 && id <= founderCount then
                       first
                   else
                       Membership()

               start id 1 (LogTermIndex(0L, 0L, members, [])) (HardState(0L, 0)) 0L |]

    do changes[struct (0L, 0L)] <- struct (first, Map [ for id in ids -> id, 1 ])

    /// How a node reads a membership: it is no member if it has got a new disk since.
    let read id (struct (members: Membership, disks: Map<int, int>)) =
        if Map.tryFind id disks = Some nodes[id].DiskCount then
            members
        else
            Membership(members.Voters.Without id, members.Learners.Without id)

    let header id index term =
        match changes.TryGetValue(struct (index, term)) with
        | true, change -> EntryHeader(term, read id change)
        | _ -> EntryHeader term

    let upTo (log: LogTermIndex) last =
        LogTermIndex(
            log.SnapshotIndex,
            log.TermAt log.SnapshotIndex,
            log.MembershipAt log.SnapshotIndex,
            log.GetHeaders(log.SnapshotIndex + 1L, last)
        )

    let check id =
        let core = nodes[id].Core
        let log = core.LogTerms

        if not (log.SnapshotIndex <= core.CommitIndex && core.CommitIndex <= log.LastIndex && core.DurableIndex <= log.LastIndex) then
            fail
                "Bounds"
                $"node {id}: start {log.SnapshotIndex}, commit {core.CommitIndex}, durable {core.DurableIndex}, last {log.LastIndex}"

        for index in max 1L log.SnapshotIndex .. core.CommitIndex do
            match committed.TryGetValue index with
            | true, struct (term, _) when term <> log.TermAt index ->
                fail
                    "StateMachineSafety"
                    $"node {id} in term {core.Term} commits {index} of term {log.TermAt index}, which is of term {term}"
            | true, _ -> ()
            | _ -> committed[index] <- struct (log.TermAt index, core.Term)

        if core.Role = Role.Leader then
            match leadersByTerm.TryGetValue core.Term with
            | true, winner when winner <> id -> fail "ElectionSafety" $"nodes {winner} and {id} lead term {core.Term}"
            | true, _ -> ()
            | _ ->
                leadersByTerm[core.Term] <- id

                for KeyValue(index, struct (term, during)) in committed do
                    if during < core.Term && (index > log.LastIndex || (index >= log.SnapshotIndex && log.TermAt index <> term)) then
                        fail "LeaderCompleteness" $"node {id} leads term {core.Term} without entry {index} of term {term}"

        for other in ids do
            let otherLog = nodes[other].Core.LogTerms
            let mutable isSame = false

            for index in min log.LastIndex otherLog.LastIndex .. -1L .. max log.SnapshotIndex otherLog.SnapshotIndex do
                if log.TermAt index = otherLog.TermAt index then isSame <- true
                elif isSame then fail "LogMatching" $"nodes {id} and {other} differ at {index}, and agree after it"

    let act what id (change: RaftCore -> unit) =
        let core = nodes[id].Core
        let wasLeader = core.Role = Role.Leader
        trace what
        change core
        // As the core demands of its caller.
        if core.Role = Role.Leader && not wasLeader then core.Propose() |> ignore
        let sent = List<Message>()
        core.TakeMessages sent

        for message in sent do
            if not (cut.Contains(pair message.From message.To)) then network.Add message

        trace
            $"    {id}: {core.Role} of {core.LeaderId} in {core.Term}, log {core.LogTerms.SnapshotIndex}..{core.LogTerms.LastIndex} (term {core.LogTerms.LastTerm}), commit {core.CommitIndex}, durable {core.DurableIndex}, matched {core.MatchIndex}, {core.Membership}"

        if core.Role = Role.Leader then
            for other in core.Progress.ToArray() do
                trace $"        {other}"

        check id

    let receive (message: Message) =
        let entries = message.Entries |> Seq.mapi (fun at entry -> header message.To (message.Index + 1L + int64 at) entry.Term)

        let read =
            if message.Entries.IsEmpty then
                message
            else
                Message(
                    message.Kind,
                    message.From,
                    message.To,
                    message.Term,
                    Index = message.Index,
                    LogTerm = message.LogTerm,
                    CommitIndex = message.CommitIndex,
                    Entries = ImmutableArray.CreateRange entries
                )

        let terms = String.Join(' ', message.Entries |> Seq.map _.Term)

        let text =
            $"{message.From} -> {message.To} term {message.Term} {message.Kind} index {message.Index}/{message.LogTerm} commit {message.CommitIndex} granted {message.IsGrantedOrAccepted} [{terms}]"

        act text message.To (fun core ->
            let received = core.Receive read
            if received.HasDiverged then fail "NoFalseAlarm" text

            if received.RequiredSnapshotIndex > 0L then
                nodes[message.To] <-
                    { nodes[message.To] with
                        Fetch = ValueSome(Requested(message.From, received.RequiredSnapshotIndex)) })

    let deliver isRepeated =
        if network.Count > 0 then
            let picked = network[random.Next network.Count]

            let at =
                if settings.IsFifo then
                    network.FindIndex(fun message -> message.From = picked.From && message.To = picked.To)
                else
                    network.IndexOf picked

            let message = network[at]
            if not isRepeated then network.RemoveAt at
            receive message

    let endWrite id =
        match nodes[id].Writing with
        | ValueSome(extent, log) ->
            nodes[id] <- { nodes[id] with Disk = log; Writing = ValueNone }
            act $"synced {id} {extent}" id _.OnPersisted(extent)
        | ValueNone -> ()

    let beginWrite id =
        let core = nodes[id].Core

        if nodes[id].Writing.IsNone && core.DurableIndex < core.LogTerms.LastIndex then
            nodes[id] <- { nodes[id] with Writing = ValueSome(core.LogEnd, LogTermIndex core.LogTerms) }

    let connect a b =
        if cut.Remove(pair a b) then
            act $"connect {a} to {b}" a _.OnMessagesLost(b)
            act $"connect {b} to {a}" b _.OnMessagesLost(a)

    let disconnect a b =
        cut.Add(pair a b) |> ignore
        trace $"cut {a} {b}"

        network.RemoveAll(fun message -> pair message.From message.To = pair a b && (settings.IsFifo || chance 50)) |> ignore

    let restart id (node: Node) =
        let others =
            [ for other in ids do
                  if other <> id && not (cut.Contains(pair id other)) then other ]

        for other in others do
            disconnect id other

        nodes[id] <- node
        act $"restart {id}" id ignore

        for other in others do
            connect id other

    let crash id =
        let node = nodes[id]

        let disk =
            match node.Writing with
            | ValueSome(_, log) when chance 50 -> log
            | _ -> node.Disk

        restart id (start id node.DiskCount disk node.Core.HardState node.Applied)

    /// The newest change up to that index.
    let findChange (log: LogTermIndex) last =
        let termAt index =
            if index >= log.SnapshotIndex && index <= log.LastIndex then
                log.TermAt index
            else
                match committed.TryGetValue index with
                | true, struct (term, _) -> term
                | _ -> -1L

        Seq.initInfinite (fun at -> last - int64 at)
        |> Seq.takeWhile (fun index -> index > 0L)
        |> Seq.tryFind (fun index -> changes.ContainsKey(struct (index, termAt index)))
        |> Option.map (fun index -> changes[struct (index, termAt index)])

    /// What it means.
    let changeAt log last = findChange log last |> Option.defaultValue changes[struct (0L, 0L)]

    let fetch id =
        match nodes[id].Fetch with
        | ValueSome(Requested(source, index)) when not (cut.Contains(pair id source)) ->
            let from = nodes[source].Core

            if from.CommitIndex < index then
                nodes[id] <- { nodes[id] with Fetch = ValueNone }
            else
                trace $"{id} fetched a snapshot of {from.CommitIndex} from {source}"

                nodes[id] <-
                    { nodes[id] with
                        Fetch =
                            ValueSome(
                                Received(
                                    from.CommitIndex,
                                    from.LogTerms.TermAt from.CommitIndex,
                                    changeAt from.LogTerms from.CommitIndex,
                                    from.Term
                                )
                            ) }
        | ValueSome(Received(index, term, change, sourceTerm)) ->
            endWrite id
            let members = read id change

            act $"restore {id} to {index} of term {term}" id (fun core ->
                if core.OnSnapshotInstalled(index, term, members, sourceTerm) then
                    restores <- restores + 1
                    nodes[id] <- { nodes[id] with Disk = upTo core.LogTerms core.DurableIndex; Applied = index })

            nodes[id] <- { nodes[id] with Fetch = ValueNone }
        | _ -> ()

    let changeMembers id =
        let now = nodes[id].Core.Membership
        let other = 1 + random.Next 5

        let isWritten =
            not settings.FirstMembersDiffer || (findChange nodes[id].Core.LogTerms nodes[id].Core.LogTerms.LastIndex).IsSome

        let next =
            match random.Next 4 with
            | _ when not isWritten -> now
            | 0 -> Membership(now.Voters.Without other, now.Learners.Without other)
            | 1 when now.Voters.Contains other -> Membership(now.Voters.Without other, now.Learners.With other)
            | _ when now.Learners.Contains other -> Membership(now.Voters.With other, now.Learners.Without other)
            | _ -> Membership(now.Voters, now.Learners.With other)

        /// As the nodes see to it: who does not know its membership yet would not vote.
        let activeMembers =
            nodes[id].Core.Progress.ToArray()
            |> Seq.filter _.HasConfirmedMembership
            |> Seq.map _.Node
            |> Seq.append [ id ]
            |> NodeSet.Of

        let isSafe = not settings.FirstMembersDiffer || next.Voters = now.Voters || activeMembers.IsMajorityOf next.Voters

        if isSafe && (next <> now || not isWritten) && next.Voters.Intersect(next.Learners).Count = 0 then
            let struct (previous, previousDisks) = changeAt nodes[id].Core.LogTerms nodes[id].Core.LogTerms.LastIndex

            // Who stays is a member with the disk that it had when it was added.
            let disk member' = if previous.All.Contains member' then previousDisks[member'] else nodes[member'].DiskCount

            act $"{id} changes the members to {next}" id (fun core ->
                match core.ProposeMembership next with
                | null ->
                    changes[struct (core.LogTerms.LastIndex, core.Term)] <-
                        struct (next, Map [ for member' in ids -> member', disk member' ])
                | error -> trace $"    refused: {error}")

    /// Every member is one with its present disk, and one disk can be lost. No other one may be lost before that.
    let canLoseDisk () =
        let last = if committed.Count = 0 then 0L else Seq.max committed.Keys

        nodes
        |> Array.tail
        |> Array.forall (fun { Core = core } ->
            let struct (members, disks) = changeAt core.LogTerms core.LogTerms.LastIndex

            core.LogTerms.LastIndex < last
            || (members.Voters.Count >= 3
                && ids |> List.forall (fun id -> not (members.All.Contains id) || nodes[id].DiskCount = disks[id])))

    /// Some seeds do much of one thing and nothing of another.
    let weights = Array.init 17 (fun _ -> [| 0; 1; 2; 4; 8 |][random.Next 5])

    /// Mostly one that leads.
    let preferLeader (step: int -> unit) id =
        let leaders = ids |> List.filter (fun id -> nodes[id].Core.Role = Role.Leader)
        step (if leaders.IsEmpty || chance 10 then id else leaders[random.Next leaders.Length])

    let steps: (int * (int -> unit)) array =
        [| 60, (fun _ -> deliver (not settings.IsFifo && chance 20))
           12, beginWrite
           12, endWrite
           10, preferLeader (fun id -> act $"propose {id}" id (fun core -> core.Propose() |> ignore))
           8,
           (fun id ->
               if nodes[id].Core.Role <> Role.Leader then
                   for other in ids do
                       if chance 60 then nodes[other].Core.MarkLeaderSilent()

                   act $"campaign {id}" id _.Campaign())
           2, (fun id -> act $"miss-leader {id}" id _.MarkLeaderSilent())
           2, (fun id -> disconnect id (1 + id % 5))
           2,
           preferLeader (fun id ->
               for other in ids do
                   if other <> id then disconnect id other)
           4,
           (fun _ ->
               if cut.Count > 0 then
                   let struct (a, b) = Seq.item (random.Next cut.Count) cut
                   connect a b)
           1, crash
           12, preferLeader changeMembers
           6,
           (fun id ->
               nodes[id] <-
                   { nodes[id] with
                       Applied = max nodes[id].Applied (min nodes[id].Core.CommitIndex nodes[id].Core.DurableIndex) })
           6,
           preferLeader (fun id ->
               nodes[id] <-
                   { nodes[id] with
                       Applied = max nodes[id].Applied (min nodes[id].Core.CommitIndex nodes[id].Core.DurableIndex) }

               act $"compact {id} to {nodes[id].Applied}" id _.Compact(nodes[id].Applied))
           6, fetch
           2, preferLeader (fun id -> act $"transfer {id}" id _.TransferLeadership(random.Next 6))
           1, (fun id -> act $"step down {id}" id _.StepDown())
           2,
           (fun id ->
               if settings.LosesDisks && canLoseDisk () then
                   trace $"{id} loses its disk"
                   restart id (start id (nodes[id].DiskCount + 1) (LogTermIndex(0L, 0L, Membership(), [])) (HardState(0L, 0)) 0L)

                   // Often it meets one of the others first.
                   if chance 70 then
                       let first = 1 + random.Next 5

                       for other in ids do
                           if other <> id && other <> first then disconnect id other

                       if first <> id then connect id first) |]
        |> Array.mapi (fun at (weight, act) -> (if at < 5 then 4 * weight else weight * weights[at]), act)

    let total = Array.sumBy fst steps

    let step () =
        let mutable at = 0
        let mutable left = random.Next total

        while left >= fst steps[at] do
            left <- left - fst steps[at]
            at <- at + 1

        snd steps[at] (1 + random.Next 5)

    let leader () =
        nodes
        |> Array.tail
        |> Array.filter (fun node -> node.Core.Role = Role.Leader)
        |> Array.sortByDescending _.Core.Term
        |> Array.tryHead

    let isSettled () =
        match leader () with
        | None -> Error "NoLeader"
        | Some { Core = leader } ->
            let behind =
                [ for id in leader.Membership.All do
                      let core = nodes[id].Core

                      if core.LeaderId <> leader.Id then
                          $"node {id} does not know its leader {leader.Id}"
                      elif core.LogTerms.LastIndex <> leader.LogTerms.LastIndex then
                          $"node {id} has no entry {leader.LogTerms.LastIndex}"
                      elif core.CommitIndex <> leader.LogTerms.LastIndex then
                          $"node {id} does not know that {leader.LogTerms.LastIndex} is committed" ]

            if behind.IsEmpty then Ok() else Error behind.Head

    /// All connections are there, all disks write, and callers do what they have to. In the end all members agree.
    let settle () =
        trace "SETTLE"

        for struct (a, b) in List.ofSeq cut do
            connect a b

        let mutable rounds = 0

        while rounds < 150 && Result.isError (isSettled ()) do
            rounds <- rounds + 1
            trace $"round {rounds}"
            let mutable left = 3000

            while network.Count > 0 do
                left <- left - 1
                if left = 0 then fail "EndlessMessages" ""
                deliver false

            for id in ids do
                fetch id
                beginWrite id
                endWrite id
                if nodes[id].Core.Transferee <> 0 then act $"end the transfer of {id}" id _.TransferLeadership(0)

            if network.Count = 0 && Result.isError (isSettled ()) then
                let id = 1 + random.Next 5
                let core = nodes[id].Core

                if core.Role <> Role.Leader && (core.LeaderId = 0 || core.IsLeaderSilent) then act $"campaign {id}" id _.Campaign()

        match isSettled () with
        | Ok() -> ()
        | Error _ when settings.LosesDisks && not (canLoseDisk ()) -> ()
        | Error text -> fail "Liveness" text

    member _.Run() =
        if seed % 4 <> 0 then settle ()

        for _ in 1 .. settings.Steps do
            step ()

        settle ()

    member _.Counts =
        [ "committed", committed.Count
          "leaders", leadersByTerm.Count
          "changes", changes.Count - 1
          "restores", restores
          "disks", nodes |> Array.sumBy (fun node -> node.DiskCount - 1) ]
