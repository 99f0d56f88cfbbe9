/// Cores with random inputs: messages late, repeated and reordered, crashes, lost disks, changes of members, compaction, snapshots and transfers. In the end, when nothing fails any
/// more, all members must have one log.
module Regatta.Raft.Tests.Simulation

open System
open System.Collections.Generic
open System.Collections.Immutable
open Regatta.Raft.Core

exception Broken of rule: string * detail: string

type Settings =
    {
        /// Messages of one pair keep their order, and are lost only with their connection.
        IsOrderly: bool
        LosesDisks: bool
        /// The nodes do not agree who the first members are: some know one more voter. Then the first change writes down what its leader believes. See docs/design/decisions/0028.
        BeginsApart: bool
        Steps: int
    }

/// A fetch of a snapshot: from whom, and what was received.
[<NoEquality; NoComparison>]
type Fetch =
    | Asked of source: int * index: int64
    | Received of index: int64 * term: int64 * members: struct (Membership * Map<int, int>) * sourceTerm: int64

[<NoEquality; NoComparison>]
type Node =
    {
        Core: RaftCore
        Disk: LogIndex
        /// Up to where the state on disk has the log.
        Applied: int64
        Writing: (LogExtent * LogIndex) voption
        Fetch: Fetch voption
        /// How many disks the node has had.
        Disks: int
    }

type Simulation(seed: int, settings: Settings, say: string -> unit) =
    let random = Random seed
    let ids = [ 1..5 ]
    let founders = 2 + random.Next 3
    let options = CoreOptions(MaxEntriesPerMessage = 1 + random.Next 4, MaxEntriesInFlight = 1 + random.Next 8)
    let first = Membership(NodeSet.Of [ 1..founders ])
    let network = List<Message>()
    let cut = HashSet<struct (int * int)>()
    let pair a b = struct (min a b, max a b)
    /// What the entry with that index and term means: the members, and the number of each one's disk.
    let changes = Dictionary<struct (int64 * int64), struct (Membership * Map<int, int>)>()
    let winners = Dictionary<int64, int>()
    let mutable restores = 0
    /// Term of each committed entry, and the term in which it was committed.
    let committed = SortedDictionary<int64, struct (int64 * int64)>()
    let chance percent = random.Next 100 < percent
    let fail rule detail = raise (Broken(rule, detail))

    let start id disks (log: LogIndex) (hardState: HardState) applied =
        { Core = RaftCore(id, hardState, LogIndex log, applied, options)
          Disk = log
          Applied = applied
          Writing = ValueNone
          Fetch = ValueNone
          Disks = disks }

    let nodes =
        [| for id in 0..5 ->
               let members =
                   if settings.BeginsApart && id >= 1 && id <= founders + 1 && random.Next 2 = 0 then
                       Membership(first.Voters.With(founders + 1))
                   elif id >= 1 && id <= founders then
                       first
                   else
                       Membership()

               start id 1 (LogIndex(0L, 0L, members, [])) (HardState(0L, 0)) 0L |]

    do changes[struct (0L, 0L)] <- struct (first, Map [ for id in ids -> id, 1 ])

    /// How a node reads a membership: it is no member if it has got a new disk since.
    let read id (struct (members: Membership, disks: Map<int, int>)) =
        if Map.tryFind id disks = Some nodes[id].Disks then
            members
        else
            Membership(members.Voters.Without id, members.Learners.Without id)

    let header id index term =
        match changes.TryGetValue(struct (index, term)) with
        | true, change -> EntryHeader(term, read id change)
        | _ -> EntryHeader term

    let upTo (log: LogIndex) last = LogIndex(log.Start, log.TermAt log.Start, log.MembershipAt log.Start, log.Headers(log.Start + 1L, last))

    let check id =
        let core = nodes[id].Core
        let log = core.Log

        if not (log.Start <= core.Commit && core.Commit <= log.Last && core.Durable <= log.Last) then
            fail "Bounds" $"node {id}: start {log.Start}, commit {core.Commit}, durable {core.Durable}, last {log.Last}"

        for index in max 1L log.Start .. core.Commit do
            match committed.TryGetValue index with
            | true, struct (term, _) when term <> log.TermAt index ->
                fail
                    "StateMachineSafety"
                    $"node {id} in term {core.Term} commits {index} of term {log.TermAt index}, which is of term {term}"
            | true, _ -> ()
            | _ -> committed[index] <- struct (log.TermAt index, core.Term)

        if core.Role = Role.Leader then
            match winners.TryGetValue core.Term with
            | true, winner when winner <> id -> fail "ElectionSafety" $"nodes {winner} and {id} lead term {core.Term}"
            | true, _ -> ()
            | _ ->
                winners[core.Term] <- id

                for KeyValue(index, struct (term, during)) in committed do
                    if during < core.Term && (index > log.Last || (index >= log.Start && log.TermAt index <> term)) then
                        fail "LeaderCompleteness" $"node {id} leads term {core.Term} without entry {index} of term {term}"

        for other in ids do
            let known = nodes[other].Core.Log
            let mutable isSame = false

            for index in min log.Last known.Last .. -1L .. max log.Start known.Start do
                if log.TermAt index = known.TermAt index then isSame <- true
                elif isSame then fail "LogMatching" $"nodes {id} and {other} differ at {index}, and agree after it"

    let act what id (change: RaftCore -> unit) =
        let core = nodes[id].Core
        let wasLeader = core.Role = Role.Leader
        say what
        change core
        // As the core demands of its caller.
        if core.Role = Role.Leader && not wasLeader then core.Propose() |> ignore
        let sent = List<Message>()
        core.TakeMessages sent

        for message in sent do
            if not (cut.Contains(pair message.From message.To)) then network.Add message

        say
            $"    {id}: {core.Role} of {core.Leader} in {core.Term}, log {core.Log.Start}..{core.Log.Last} (term {core.Log.LastTerm}), commit {core.Commit}, durable {core.Durable}, matched {core.Matched}, {core.Membership}"

        if core.Role = Role.Leader then
            for other in core.Progress.ToArray() do
                say $"        {other}"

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
                    Commit = message.Commit,
                    Entries = ImmutableArray.CreateRange entries
                )

        let terms = String.Join(' ', message.Entries |> Seq.map _.Term)

        let text =
            $"{message.From} -> {message.To} term {message.Term} {message.Kind} index {message.Index}/{message.LogTerm} commit {message.Commit} granted {message.IsGranted} [{terms}]"

        act text message.To (fun core ->
            let received = core.Receive read
            if received.IsContradiction then fail "NoFalseAlarm" text

            if received.SnapshotIndex > 0L then
                nodes[message.To] <- { nodes[message.To] with Fetch = ValueSome(Asked(message.From, received.SnapshotIndex)) })

    let deliver isRepeated =
        if network.Count > 0 then
            let picked = network[random.Next network.Count]

            let at =
                if settings.IsOrderly then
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
            act $"synced {id} {extent}" id _.Persisted(extent)
        | ValueNone -> ()

    let beginWrite id =
        let core = nodes[id].Core

        if nodes[id].Writing.IsNone && core.Durable < core.Log.Last then
            nodes[id] <- { nodes[id] with Writing = ValueSome(core.Extent, LogIndex core.Log) }

    let connect a b =
        if cut.Remove(pair a b) then
            act $"connect {a} to {b}" a _.Reconnect(b)
            act $"connect {b} to {a}" b _.Reconnect(a)

    let disconnect a b =
        cut.Add(pair a b) |> ignore
        say $"cut {a} {b}"

        network.RemoveAll(fun message -> pair message.From message.To = pair a b && (settings.IsOrderly || chance 50)) |> ignore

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

        restart id (start id node.Disks disk node.Core.HardState node.Applied)

    /// The newest change up to that index.
    let findChange (log: LogIndex) last =
        let termAt index =
            if index >= log.Start && index <= log.Last then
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
        | ValueSome(Asked(source, index)) when not (cut.Contains(pair id source)) ->
            let from = nodes[source].Core

            if from.Commit < index then
                nodes[id] <- { nodes[id] with Fetch = ValueNone }
            else
                say $"{id} fetched a snapshot of {from.Commit} from {source}"

                nodes[id] <-
                    { nodes[id] with
                        Fetch = ValueSome(Received(from.Commit, from.Log.TermAt from.Commit, changeAt from.Log from.Commit, from.Term)) }
        | ValueSome(Received(index, term, change, sourceTerm)) ->
            endWrite id
            let members = read id change

            act $"restore {id} to {index} of term {term}" id (fun core ->
                if core.Restore(index, term, members, sourceTerm) then
                    restores <- restores + 1
                    nodes[id] <- { nodes[id] with Disk = upTo core.Log core.Durable; Applied = index })

            nodes[id] <- { nodes[id] with Fetch = ValueNone }
        | _ -> ()

    let changeMembers id =
        let now = nodes[id].Core.Membership
        let other = 1 + random.Next 5

        let isWritten = not settings.BeginsApart || (findChange nodes[id].Core.Log nodes[id].Core.Log.Last).IsSome

        let next =
            match random.Next 4 with
            | _ when not isWritten -> now
            | 0 -> Membership(now.Voters.Without other, now.Learners.Without other)
            | 1 when now.Voters.Contains other -> Membership(now.Voters.Without other, now.Learners.With other)
            | _ when now.Learners.Contains other -> Membership(now.Voters.With other, now.Learners.Without other)
            | _ -> Membership(now.Voters, now.Learners.With other)

        /// As the nodes see to it: who does not know its membership yet would not vote.
        let able = nodes[id].Core.Progress.ToArray() |> Seq.filter _.IsMember |> Seq.map _.Node |> Seq.append [ id ] |> NodeSet.Of

        let isSafe = not settings.BeginsApart || next.Voters = now.Voters || able.IsMajorityOf next.Voters

        if isSafe && (next <> now || not isWritten) && next.Voters.Intersect(next.Learners).Count = 0 then
            let struct (former, formerDisks) = changeAt nodes[id].Core.Log nodes[id].Core.Log.Last

            // Who stays is a member with the disk that it had when it was added.
            let disk member' = if former.All.Contains member' then formerDisks[member'] else nodes[member'].Disks

            act $"{id} changes the members to {next}" id (fun core ->
                match core.ProposeMembership next with
                | null -> changes[struct (core.Log.Last, core.Term)] <- struct (next, Map [ for member' in ids -> member', disk member' ])
                | obstacle -> say $"    refused: {obstacle}")

    /// Every member is one with its present disk, and one disk can be lost. No other one may be lost before that.
    let isWhole () =
        let last = if committed.Count = 0 then 0L else Seq.max committed.Keys

        nodes
        |> Array.tail
        |> Array.forall (fun { Core = core } ->
            let struct (members, disks) = changeAt core.Log core.Log.Last

            core.Log.Last < last
            || (members.Voters.Count >= 3 && ids |> List.forall (fun id -> not (members.All.Contains id) || nodes[id].Disks = disks[id])))

    /// Some seeds do much of one thing and nothing of another.
    let weights = Array.init 17 (fun _ -> [| 0; 1; 2; 4; 8 |][random.Next 5])

    /// Mostly one that leads.
    let leading (step: int -> unit) id =
        let leaders = ids |> List.filter (fun id -> nodes[id].Core.Role = Role.Leader)
        step (if leaders.IsEmpty || chance 10 then id else leaders[random.Next leaders.Length])

    let steps: (int * (int -> unit)) array =
        [| 60, (fun _ -> deliver (not settings.IsOrderly && chance 20))
           12, beginWrite
           12, endWrite
           10, leading (fun id -> act $"propose {id}" id (fun core -> core.Propose() |> ignore))
           8,
           (fun id ->
               if nodes[id].Core.Role <> Role.Leader then
                   for other in ids do
                       if chance 60 then nodes[other].Core.MissLeader()

                   act $"campaign {id}" id _.Campaign())
           2, (fun id -> act $"miss-leader {id}" id _.MissLeader())
           2, (fun id -> disconnect id (1 + id % 5))
           2,
           leading (fun id ->
               for other in ids do
                   if other <> id then disconnect id other)
           4,
           (fun _ ->
               if cut.Count > 0 then
                   let struct (a, b) = Seq.item (random.Next cut.Count) cut
                   connect a b)
           1, crash
           12, leading changeMembers
           6,
           (fun id ->
               nodes[id] <-
                   { nodes[id] with
                       Applied = max nodes[id].Applied (min nodes[id].Core.Commit nodes[id].Core.Durable) })
           6,
           leading (fun id ->
               nodes[id] <-
                   { nodes[id] with
                       Applied = max nodes[id].Applied (min nodes[id].Core.Commit nodes[id].Core.Durable) }

               act $"compact {id} to {nodes[id].Applied}" id _.Compact(nodes[id].Applied))
           6, fetch
           2, leading (fun id -> act $"transfer {id}" id _.TransferLeadership(random.Next 6))
           1, (fun id -> act $"step down {id}" id _.StepDown())
           2,
           (fun id ->
               if settings.LosesDisks && isWhole () then
                   say $"{id} loses its disk"
                   restart id (start id (nodes[id].Disks + 1) (LogIndex(0L, 0L, Membership(), [])) (HardState(0L, 0)) 0L)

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

                      if core.Leader <> leader.Id then $"node {id} does not know its leader {leader.Id}"
                      elif core.Log.Last <> leader.Log.Last then $"node {id} has no entry {leader.Log.Last}"
                      elif core.Commit <> leader.Log.Last then $"node {id} does not know that {leader.Log.Last} is committed" ]

            if behind.IsEmpty then Ok() else Error behind.Head

    /// All connections are there, all disks write, and callers do what they have to. In the end all members agree.
    let settle () =
        say "SETTLE"

        for struct (a, b) in List.ofSeq cut do
            connect a b

        let mutable rounds = 0

        while rounds < 150 && Result.isError (isSettled ()) do
            rounds <- rounds + 1
            say $"round {rounds}"
            let mutable left = 3000

            while network.Count > 0 do
                left <- left - 1
                if left = 0 then fail "EndlessMessages" ""
                deliver false

            for id in ids do
                fetch id
                beginWrite id
                endWrite id
                if nodes[id].Core.Successor <> 0 then act $"end the transfer of {id}" id _.TransferLeadership(0)

            if network.Count = 0 && Result.isError (isSettled ()) then
                let id = 1 + random.Next 5
                let core = nodes[id].Core

                if core.Role <> Role.Leader && (core.Leader = 0 || core.IsLeaderSilent) then act $"campaign {id}" id _.Campaign()

        match isSettled () with
        | Ok() -> ()
        | Error _ when settings.LosesDisks && not (isWhole ()) -> ()
        | Error text -> fail "Liveness" text

    member _.Run() =
        if seed % 4 <> 0 then settle ()

        for _ in 1 .. settings.Steps do
            step ()

        settle ()

    member _.Counts =
        [ "committed", committed.Count
          "leaders", winners.Count
          "changes", changes.Count - 1
          "restores", restores
          "disks", nodes |> Array.sumBy (fun node -> node.Disks - 1) ]
