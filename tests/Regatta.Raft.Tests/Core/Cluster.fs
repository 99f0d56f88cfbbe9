namespace Regatta.Raft.Tests

open System
open System.Collections.Generic
open System.Collections.Immutable
open Regatta.Raft.Core

/// Cores with a network that keeps the order and a disk each, driven by the commands of a scenario. Says what happens.
type Cluster() =
    let options = FlowControlOptions(MaxEntriesPerMessage = 4, MaxEntriesInFlight = 8)
    let nodes = SortedDictionary<int, RaftCore>()
    /// What the disk of a node has: the snapshot's index and term, and the entries after it.
    let disks = Dictionary<int, LogTermIndex>()
    let network = List<Message>()
    /// Messages from and to these nodes are lost.
    let mutable isolated = NodeSet.Empty
    /// How often a node has got a new disk, and what that number was for each member when the membership of an entry was proposed.
    let diskCounts = Dictionary<int, int>()
    let joined = Dictionary<int64 * int64, Map<int, int>>()
    let output = List<string>()
    /// By the command that runs. No scenario needs that many, so nodes that answer each other for ever fail the test.
    let mutable received = 0
    let maxReceived = 1000
    let print (text: string) = output.Add text
    let number (text: string) = Int32.Parse text
    let set (ids: string seq) = NodeSet.Of(Seq.map number ids)
    let entry index term = if index = 0L then "the start" else $"{index} (term {term})"


    /// Entries of one term together.
    let describeEntries first (headers: EntryHeader seq) =
        let add (runs: (int64 * int64 * int64 * string) list) (index, header: EntryHeader) =
            match runs with
            | (start, _, term, "") :: earlier when term = header.Term && header.Membership.IsEmpty -> (start, index, term, "") :: earlier
            | _ -> (index, index, header.Term, (if header.Membership.IsEmpty then "" else $": {header.Membership}")) :: runs

        headers
        |> Seq.mapi (fun at header -> first + int64 at, header)
        |> Seq.fold add []
        |> List.rev
        |> List.map (fun (start, last, term, members) ->
            if start = last then $"{start} (term {term}{members})" else $"{start} to {last} (term {term})")
        |> String.concat ", "

    let describe (message: Message) =
        let what =
            match message.Kind with
            | MessageKind.PreVote -> $"would you vote for me? My log ends with {entry message.Index message.LogTerm}"
            | MessageKind.Vote -> $"vote for me; my log ends with {entry message.Index message.LogTerm}"
            | MessageKind.PreVoteReply -> if message.IsGrantedOrAccepted then "I would" else "I would not"
            | MessageKind.VoteReply -> if message.IsGrantedOrAccepted then "you have my vote" else "no vote"
            | MessageKind.Append when message.Entries.IsEmpty ->
                $"nothing after {entry message.Index message.LogTerm}; committed {message.CommitIndex}"
            | MessageKind.Append ->
                let entries = describeEntries (message.Index + 1L) message.Entries
                $"after {entry message.Index message.LogTerm} append {entries}; committed {message.CommitIndex}"
            | MessageKind.AppendReply when message.IsGrantedOrAccepted ->
                $"durable up to {message.Index}" + (if message.IsMember then "" else "; I am no member")
            | MessageKind.AppendReply -> $"I have no such entry {message.Index}; go on after {message.CommitIndex}"
            | MessageKind.Snapshot -> $"fetch a snapshot of {message.Index} or later"
            | MessageKind.Campaign -> "take over"
            | MessageKind.NotLeading -> "I do not lead"
            | MessageKind.NewTerm -> "a new term has begun"
            | kind -> invalidOp $"unknown message {kind}"

        $"{message.From} -> {message.To}, term {message.Term}: {what}"

    let headers (log: LogTermIndex) = log.GetHeaders(log.SnapshotIndex + 1L, log.LastIndex)

    let isWritten id =
        headers disks[id] |> Seq.length = (headers nodes[id].LogTerms |> Seq.length)
        && nodes[id].DurableIndex = nodes[id].LogTerms.LastIndex

    /// What of a node others can see, line by line.
    let visibleState id =
        let core = nodes[id]

        let role =
            match core.Role with
            | Role.Leader -> "leads"
            | Role.Candidate -> "is a candidate"
            | Role.PreCandidate -> "asks whether it would be elected"
            | _ when core.LeaderId <> 0 -> $"follows {core.LeaderId}"
            | _ -> "follows nobody"

        let entries =
            if core.LogTerms.LastIndex = core.LogTerms.SnapshotIndex then
                []
            else
                [ describeEntries
                      (core.LogTerms.SnapshotIndex + 1L)
                      (headers core.LogTerms |> Seq.map (fun header -> EntryHeader header.Term)) ]

        let start =
            if core.LogTerms.SnapshotIndex = 0L then
                []
            else
                [ $"a snapshot up to {entry core.LogTerms.SnapshotIndex (core.LogTerms.TermAt core.LogTerms.SnapshotIndex)}" ]

        [ $"{role} in term {core.Term}"
          (match start @ entries with
           | [] -> "has an empty log"
           | parts -> "has " + String.concat ", then " parts)
          $"has committed {core.CommitIndex}"
          (if core.Membership.IsEmpty then "knows no members" else $"knows the members: {core.Membership}") ]

    let printChanges id before =
        for oldLine, newLine in List.zip before (visibleState id) do
            if oldLine <> newLine then print $"    {id} {newLine}"

    let act id (change: RaftCore -> unit) =
        let before = visibleState id
        change nodes[id]
        printChanges id before
        nodes[id].TakeMessages network
        network.RemoveAll(fun message -> isolated.Contains message.From || isolated.Contains message.To) |> ignore

    /// The membership of an entry as that node has to read it: it is no member if it has got a new disk since it was added.
    let membershipSeenBy id (disks: Map<int, int>) (members: Membership) =
        if Map.tryFind id disks = Some diskCounts[id] then
            members
        else
            Membership(members.Voters.Without id, members.Learners.Without id)

    /// The disks that the members had when they were added, by the newest change in a log up to that index.
    let disksAt (log: LogTermIndex) last =
        let isInLog index term = index <= last && (index < log.SnapshotIndex || log.TermAt index = term)

        match joined |> Seq.filter (fun change -> isInLog (fst change.Key) (snd change.Key)) |> List.ofSeq with
        | [] -> Map [ for id in diskCounts.Keys -> id, 1 ]
        | changes -> (changes |> List.maxBy _.Key).Value

    let read (message: Message) =
        let headers =
            message.Entries
            |> Seq.mapi (fun at header ->
                match joined.TryGetValue((message.Index + 1L + int64 at, header.Term)) with
                | true, disks -> EntryHeader(header.Term, membershipSeenBy message.To disks header.Membership)
                | _ -> header)

        Message(
            message.Kind,
            message.From,
            message.To,
            message.Term,
            Index = message.Index,
            LogTerm = message.LogTerm,
            CommitIndex = message.CommitIndex,
            IsGrantedOrAccepted = message.IsGrantedOrAccepted,
            IsMember = message.IsMember,
            Entries = ImmutableArray.CreateRange headers
        )

    let receive (message: Message) =
        print (describe message)
        received <- received + 1
        if received > maxReceived then failwith $"more than {maxReceived} messages, the last one: {describe message}"

        act message.To (fun core ->
            let received = core.Receive(read message)
            if received.HasDiverged then print $"    {message.To} has committed entries that node {message.From} contradicts"

            if received.RequiredSnapshotIndex > 0L then
                let source = nodes[message.From].LogTerms
                let index = nodes[message.From].CommitIndex
                let members = membershipSeenBy message.To (disksAt source index) (source.MembershipAt index)
                core.OnSnapshotInstalled(index, source.TermAt index, members, nodes[message.From].Term) |> ignore)

    let sync id =
        act id (fun core ->
            disks[id] <- LogTermIndex core.LogTerms
            core.OnPersisted core.LogEnd)

    let start id membership =
        diskCounts[id] <-
            1
            + (match diskCounts.TryGetValue id with
               | true, count -> count
               | _ -> 0)

        disks[id] <- LogTermIndex(0L, 0L, membership, [])
        nodes[id] <- RaftCore(id, HardState(0L, 0), LogTermIndex disks[id], 0L, options)

    let restart id =
        let core = nodes[id]
        network.RemoveAll(fun message -> message.From = id || message.To = id) |> ignore
        nodes[id] <- RaftCore(id, core.HardState, LogTermIndex disks[id], disks[id].SnapshotIndex, options)

        for line in visibleState id do
            print $"    {id} {line}"

    let deliver (predicate: Message -> bool) =
        let rec go () =
            match network.FindIndex(fun message -> predicate message) with
            | -1 -> ()
            | at ->
                let message = network[at]
                network.RemoveAt at
                receive message
                go ()

        go ()

    /// Until nothing is on its way and every disk has its node's log.
    let settle () =
        while network.Count > 0 || Seq.exists (isWritten >> not) nodes.Keys do
            deliver (fun _ -> true)

            for id in List.ofSeq nodes.Keys do
                if not (isWritten id) then sync id

    let propose (core: RaftCore) members =
        let previous = core.Membership.All
        let disks = disksAt core.LogTerms core.LogTerms.LastIndex

        match core.ProposeMembership members with
        | null ->
            joined[(core.LogTerms.LastIndex, core.Term)] <-
                Map
                    [ for id in diskCounts.Keys do
                          if members.All.Contains id then id, (if previous.Contains id then disks[id] else diskCounts[id]) ]
        | error -> print $"    refused: {error}"

    let membership (words: string list) =
        match List.tryFindIndex ((=) "learners") words with
        | Some at -> Membership(set words[.. at - 1], set words[at + 1 ..])
        | None -> Membership(set words)

    /// Runs one line.
    member _.Run(line: string) =
        output.Clear()
        received <- 0

        match List.ofArray (line.Split(' ', StringSplitOptions.RemoveEmptyEntries)) with
        | "nodes" :: ids ->
            for id in ids do
                start (number id) (Membership(set ids))
        | [ "elect"; id ] ->
            // As in the first scenario.
            for other in nodes.Keys do
                nodes[other].MarkLeaderSilent()

            act (number id) _.Campaign()
            settle ()
            act (number id) (fun core -> core.Propose() |> ignore)
            settle ()
            output.Clear()

            for line in visibleState (number id) do
                print $"    {id} {line}"
        | [ "new-node"; id ] -> start (number id) (Membership())
        | [ "campaign"; id ] -> act (number id) _.Campaign()
        | [ "propose"; id ] -> act (number id) (fun core -> if core.Propose() = 0L then print "    refused")
        | [ "sync"; id ] -> sync (number id)
        | [ "deliver" ] -> deliver (fun _ -> true)
        | [ "deliver"; "to"; id ] -> deliver (fun message -> message.To = number id)
        | [ "deliver"; "from"; id ] -> deliver (fun message -> message.From = number id)
        | [ "isolate"; id ] ->
            isolated <- isolated.With(number id)
            network.RemoveAll(fun message -> isolated.Contains message.From || isolated.Contains message.To) |> ignore
        | [ "connect"; id ] ->
            isolated <- isolated.Without(number id)

            for other in List.ofSeq nodes.Keys do
                act other _.OnMessagesLost(number id)
                act (number id) _.OnMessagesLost(other)
        | [ "settle" ] -> settle ()
        | [ "restart"; id ] -> restart (number id)
        | "miss-leader" :: ids ->
            for id in ids do
                act (number id) _.MarkLeaderSilent()
        | [ "step-down"; id ] -> act (number id) _.StepDown()
        | [ "transfer"; id; successor ] -> act (number id) _.TransferLeadership(number successor)
        | [ "compact"; id; index ] ->
            act (number id) _.Compact(int64 index)
            disks[number id] <- LogTermIndex nodes[number id].LogTerms
        | "members" :: id :: "voters" :: members -> act (number id) (fun core -> propose core (membership members))
        | [ "show"; id ] ->
            for line in visibleState (number id) do
                print $"    {id} {line}"
        | _ -> invalidArg (nameof line) $"unknown command: {line}"

        List.ofSeq output
