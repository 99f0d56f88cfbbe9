/// Checks traces against TableRaft: each event must be one of its actions, and enabled in the current state.
module Regatta.Spec.RaftTraceCheck

open System.Collections.Generic
open Regatta.Spec.RaftTrace
open Regatta.Spec.TracedGroup

/// The reason why an event is not an action of the specification.
type Reason =
    | MissesALine
    | BeginsInTheMiddle
    | LostWhatWasSynced
    | FindsSomethingElse
    | TermGoesBack
    | VotesTwice
    | VotesForWhoDoesNotStand
    | VotesForAnOlderLog
    | WinsWithoutVotes
    | WinsATermOfAnother
    | WinsWithoutWhatIsCommitted
    | WritesWhatNobodyProposed
    | LeavesAGap
    | DropsWhatIsCommitted
    | DropsWhatIsTheSame
    | KeepsAnothersTail
    | InstallsWhatIsNotCommitted
    | AcknowledgesWhatItDoesNotHave
    | CountsWhatNobodySaid
    | CommitsWithoutAMajority
    | AppliesWhatIsNotCommitted
    | AppliesToAnotherState
    | TakesPartWithoutItsDisk
    | ComesBackWithTooLittle
    | ComesBackInAnOlderTerm

type Mismatch = { Event: Event; Reason: Reason }

type Stats =
    { Events: int
      Groups: int
      Elections: int
      Proposed: int
      Committed: int
      Crashes: int
      Wipes: int }

exception private Refused of Reason

let private refuse reason = raise (Refused reason)
let private require reason condition = if not condition then refuse reason

let private lookUp (table: Dictionary<'key, 'value>) key (fallback: 'value) =
    match table.TryGetValue key with
    | true, existing -> existing
    | _ -> fallback

let private isUpToDate (a: LogPosition) (b: LogPosition) = a.Term > b.Term || (a.Term = b.Term && a.Index >= b.Index)

type private Site() =
    let groups = Dictionary<int64, Group>()
    let nodes = Dictionary<int64, Database>()
    let mutable proposed = 0
    let mutable crashes = 0
    let mutable wipes = 0

    let groupOf id =
        match groups.TryGetValue id with
        | true, existing -> existing
        | _ ->
            let fresh = Group()
            groups[id] <- fresh
            fresh

    let isMajority node count = 2L * int64 count > nodes[node].Members

    /// The writes of this group commit are on disk.
    let persist node (groupCommit: List<struct (int64 * LogState)>) =
        for struct (id, stored) in groupCommit do
            let group = groupOf id
            (group.Member node).OnDisk <- stored

            if stored.Vote <> 0L then
                // A lost disk may have voted, also for itself without sending a vote request.
                let voted = lookUp group.VotedFor (struct (node, stored.Term)) stored.Vote
                require VotesTwice (voted = stored.Vote || voted = node)
                group.VotedFor[struct (node, stored.Term)] <- stored.Vote
                let key = struct (stored.Vote, stored.Term)
                group.Votes[key] <- (lookUp group.Votes key Set.empty).Add node

    let persistThrough node (last: int64) =
        let database = nodes[node]

        while database.GroupCommits.Count > 0 && (let struct (groupCommit, _) = database.GroupCommits.Peek() in groupCommit <= last) do
            let struct (_, written) = database.GroupCommits.Dequeue()
            persist node written

    let loseDisk node =
        wipes <- wipes + 1

        for group in groups.Values do
            match group.Members.TryGetValue node with
            | true, lost when lost.OnDisk <> emptyState || lost.Promises.IsSome ->
                let terms =
                    Map
                        [ for other in group.Members do
                              if other.Key <> node && other.Value.Promises.IsNone then other.Key, other.Value.OnDisk.Term ]

                group.Members[node] <- Member(Promises = Some { MinIndex = group.LastCommitted.Index; Terms = terms })
            | _ -> group.Members.Remove node |> ignore

            for other in group.Members.Values do
                other.Promises <- other.Promises |> Option.map (fun promises -> { promises with Terms = promises.Terms.Remove node })

    let restart node =
        for group in groups.Values do
            match group.Members.TryGetValue node with
            | true, replica ->
                replica.Current <- replica.OnDisk
                replica.LeaderTerm <- 0L
            | _ -> ()

    let begin' node members groupCommits =
        match nodes.TryGetValue node with
        | true, database ->
            database.LineNumber <- 0L

            if groupCommits = 0L && database.Synced > 0L then
                loseDisk node
            else
                require LostWhatWasSynced (groupCommits >= database.Synced)
                crashes <- crashes + 1
                persistThrough node groupCommits

            database.Synced <- groupCommits
            database.Taken <- groupCommits
            database.GroupCommits.Clear()
            database.Queued.Clear()
            restart node
        | _ ->
            require BeginsInTheMiddle (groupCommits = 0L)
            nodes[node] <- Database(Members = members)

    /// A node that lost its disk has voted for a leader whose term was current when it asked for terms,
    let follow (group: Group) node promises term vote =
        require ComesBackInAnOlderTerm (promises.Terms.Values |> Seq.forall (fun t -> term >= t))
        require VotesForWhoDoesNotStand (group.Terms.ContainsKey term && (vote = 0L || group.Terms[term].Leader = vote))
        // The leader has won already, so this is no second vote, whichever the lost disk had.
        if vote <> 0L then group.VotedFor[struct (node, term)] <- vote

    /// and has everything that was committed at its restart.
    let rejoin (group: Group) node (replica: Member) snapshot promises =
        require ComesBackWithTooLittle (snapshot >= promises.MinIndex)
        replica.Promises <- None

        for table in [ group.Matched; group.Counted ] do
            for key in List.ofSeq table.Keys do
                if (let struct (by, _) = key in by = node) then table.Remove key |> ignore

    let vote (group: Group) node (replica: Member) term vote =
        require TermGoesBack (term >= replica.Current.Term)
        require VotesTwice (term > replica.Current.Term || replica.Current.Vote = 0L || vote = replica.Current.Vote)

        if vote = node && (term, vote) <> (replica.Current.Term, replica.Current.Vote) then
            group.CandidateLogs[struct (node, term)] <- replica.Current.Log
        elif vote <> 0L && (term, vote) <> (replica.Current.Term, replica.Current.Vote) then
            // A node that accepts a leader may write it down as its vote: the leader has won already.
            let hasWon = group.Terms.ContainsKey term && group.Terms[term].Leader = vote

            match group.CandidateLogs.TryGetValue(struct (vote, term)) with
            | true, log -> require VotesForAnOlderLog (hasWon || isUpToDate log replica.Current.Log)
            | _ -> refuse VotesForWhoDoesNotStand

    /// The snapshot replaces the entries up to its index, because they were applied or a snapshot was installed. Later entries remain
    /// unless they were deleted, too.
    let compactAt (group: Group) (replica: Member) (snapshot: LogPosition) deleted =
        require InstallsWhatIsNotCommitted (group.IsCommitted snapshot)
        replica.Commit <- max replica.Commit snapshot.Index
        let log = replica.Current.Log
        let keepsTail = log.Index > deleted
        require KeepsAnothersTail (not keepsTail || (deleted = snapshot.Index && group.TermAt log snapshot.Index = Some snapshot.Term))
        replica.Current <- { replica.Current with Snapshot = snapshot; Log = (if keepsTail then log else snapshot) }

    /// A leader's entries replace different ones.
    let truncateLog (group: Group) (replica: Member) first replacement =
        require DropsWhatIsCommitted (first > replica.Commit)

        let differs =
            match replacement with
            | Put(index, term, _) :: _ -> index = first && group.TermAt replica.Current.Log first <> Some term
            | _ -> false

        require DropsWhatIsTheSame differs
        replica.Current <- { replica.Current with Log = group.Prefix replica.Current.Log (first - 1L) }

    let put (group: Group) node (replica: Member) index term sum =
        let before = replica.Current.Log
        require LeavesAGap (index = before.Index + 1L)
        require WritesWhatNobodyProposed (group.Terms.ContainsKey term)
        let won = group.Terms[term]

        if won.Leader = node && replica.LeaderTerm = term && replica.Current.Term = term && index = won.Last + 1L then
            won.Last <- index
            group.Checksums[struct (index, term)] <- sum
            proposed <- proposed + 1
        else
            let previous = if index - 1L > won.Base.Index then term else won.Base.Term

            // The entry is in the log of its leader, which may have it from the leader that proposed it.
            let isLeaders =
                match group.LogOf replica.Current.Term with
                | Some log -> group.TermAt log index = Some term
                | None -> false

            require
                WritesWhatNobodyProposed
                (isLeaders
                 && index > won.Base.Index
                 && index <= won.Last
                 && lookUp group.Checksums (struct (index, term)) 0UL = sum
                 && before.Term = previous)

        replica.Current <- { replica.Current with Log = { Index = index; Term = term } }

    let write node id steps =
        let group = groupOf id
        let replica = group.Member node

        let setHardState term vote' =
            match replica.Promises with
            | Some promises -> follow group node promises term vote'
            | None -> vote group node replica term vote'

            if term > replica.Current.Term then
                match group.LogOf replica.Current.Term with
                | Some log -> group.MatchAtTermEnd[struct (node, replica.Current.Term)] <- group.LastCommonIndex replica.Current.Log log
                | None -> ()

            replica.Current <- { replica.Current with Term = term; Vote = vote' }

        let rec go steps =
            match steps with
            | [] -> ()
            | Delete(0L, _) :: rest ->
                replica.Current <- emptyState
                go rest
            | Delete(_, last) :: Hard(term, vote', snapshot, snapshotTerm) :: rest ->
                setHardState term vote'
                replica.Promises |> Option.iter (rejoin group node replica snapshot)
                compactAt group replica { Index = snapshot; Term = snapshotTerm } last
                go rest
            | Delete(first, _) :: rest ->
                truncateLog group replica first rest
                go rest
            | Put(index, term, sum) :: rest ->
                require TakesPartWithoutItsDisk replica.Promises.IsNone
                put group node replica index term sum
                go rest
            | Hard(term, vote', snapshot, snapshotTerm) :: rest ->
                require FindsSomethingElse ({ Index = snapshot; Term = snapshotTerm } = replica.Current.Snapshot)
                setHardState term vote'
                go rest

        go steps
        nodes[node].Queued.Add(struct (id, replica.Current))

    let opened node id (stored: LogState) commit =
        let group = groupOf id
        let replica = group.Member node
        require TakesPartWithoutItsDisk replica.Promises.IsNone
        require FindsSomethingElse (stored = replica.Current)
        require AppliesWhatIsNotCommitted (group.LogsMatch stored.Log group.LastCommitted commit)
        replica.Commit <- commit
        replica.Applied <- commit
        replica.LeaderTerm <- 0L

    let won node id term =
        let group = groupOf id
        let replica = group.Member node
        require WinsATermOfAnother (not (group.Terms.ContainsKey term))
        require WinsWithoutVotes (isMajority node (lookUp group.Votes (struct (node, term)) Set.empty).Count)
        // A late candidate that wins after a later leader has committed need not have those entries.
        let isLatest = group.Terms.Keys |> Seq.forall (fun other -> other < term)

        require
            WinsWithoutWhatIsCommitted
            (not isLatest || group.LogsMatch replica.Current.Log group.LastCommitted group.LastCommitted.Index)

        group.Terms[term] <- { Leader = node; Base = replica.Current.Log; Last = replica.Current.Log.Index }
        if replica.Current.Term = term then replica.LeaderTerm <- term

    let matched node id term index =
        let group = groupOf id
        let replica = group.Member node
        require TakesPartWithoutItsDisk replica.Promises.IsNone

        if replica.Current.Term <= term then
            match group.LogOf term with
            | Some log ->
                require AcknowledgesWhatItDoesNotHave (replica.OnDisk.Term >= term)

                require
                    AcknowledgesWhatItDoesNotHave
                    (group.LogsMatch replica.OnDisk.Log log index && group.LogsMatch replica.Current.Log log index)
            | None -> refuse AcknowledgesWhatItDoesNotHave
        else
            // The acknowledgement was sent after the node had learned of a later leader, whose entries may have arrived since.
            require AcknowledgesWhatItDoesNotHave (index <= lookUp group.MatchAtTermEnd (struct (node, term)) 0L)

        let key = struct (node, term)
        group.Matched[key] <- max index (lookUp group.Matched key 0L)

    let counted node id term by index =
        let group = groupOf id
        let key = struct (by, term)

        require
            CountsWhatNobodySaid
            (group.Terms.ContainsKey term && group.Terms[term].Leader = node && lookUp group.Matched key -1L >= index)

        group.Counted[key] <- max index (lookUp group.Counted key 0L)

    let committed node id index =
        let group = groupOf id
        let replica = group.Member node

        match group.TermAt replica.Current.Log index with
        | None -> refuse CommitsWithoutAMajority
        | Some term ->
            let others =
                group.Members.Keys
                |> Seq.filter (fun other -> other <> node && lookUp group.Counted (struct (other, term)) 0L >= index)
                |> Seq.length

            let self = if group.LogsMatch replica.OnDisk.Log replica.Current.Log index then 1 else 0
            let position = { Index = index; Term = term }

            if term > 0L && group.Terms[term].Leader = node && isMajority node (self + others) then
                require
                    CommitsWithoutAMajority
                    (group.LogsMatch replica.Current.Log group.LastCommitted (min index group.LastCommitted.Index))

                let later = group.Terms |> Seq.filter (fun won -> won.Key > term) |> List.ofSeq
                require CommitsWithoutAMajority (later |> List.forall (fun won -> group.TermAt won.Value.Base index = Some term))
                if index > group.LastCommitted.Index then group.LastCommitted <- position
            else
                require CommitsWithoutAMajority (group.IsCommitted position)

            replica.Commit <- max replica.Commit index

    let applied node id index (now: RevisionHash) =
        let group = groupOf id
        let replica = group.Member node
        require AppliesWhatIsNotCommitted (index <= replica.Commit && index > replica.Applied)
        require AppliesToAnotherState (lookUp group.AppliedStates index now = now)
        group.AppliedStates[index] <- now
        replica.Applied <- index

    let taken node groupCommit =
        let database = nodes[node]
        require LostWhatWasSynced (groupCommit = database.Taken + 1L)
        database.Taken <- groupCommit
        database.GroupCommits.Enqueue(struct (groupCommit, database.Queued))
        database.Queued <- List()

    let synced node groupCommit =
        require LostWhatWasSynced (groupCommit = nodes[node].Synced + 1L)
        persistThrough node groupCommit
        nodes[node].Synced <- groupCommit

    member _.Feed(event: Event) =
        let node = event.Node

        match event.Act with
        | Began(members, groupCommits) -> begin' node members groupCommits
        | _ -> require BeginsInTheMiddle (nodes.ContainsKey node)

        nodes[node].LineNumber <- nodes[node].LineNumber + 1L
        require MissesALine (event.Number = nodes[node].LineNumber)

        match event.Act with
        | Began _ -> ()
        | Opened(group, stored, commit) -> opened node group stored commit
        | Wrote(group, steps) -> write node group steps
        | Taken groupCommit -> taken node groupCommit
        | Synced groupCommit -> synced node groupCommit
        | Won(group, term) -> won node group term
        | Matched(group, term, index) -> matched node group term index
        | Counted(group, term, by, index) -> counted node group term by index
        | Committed(group, index) -> committed node group index
        | Applied(group, index, now, _) -> applied node group index now

    member _.Stats events =
        { Events = events
          Groups = groups.Count
          Elections = groups.Values |> Seq.sumBy _.Terms.Count
          Proposed = proposed
          Committed = groups.Values |> Seq.sumBy (fun group -> int group.LastCommitted.Index)
          Crashes = crashes
          Wipes = wipes }

/// The first event that is not an action of the specification. Needs the events of all nodes of a site since their first start, in the
/// order of time.
let check (events: Event seq) : Result<Stats, Mismatch> =
    let site = Site()
    let mutable count = 0

    let unmatched =
        events
        |> Seq.tryPick (fun event ->
            try
                site.Feed event
                count <- count + 1
                None
            with Refused reason ->
                Some { Event = event; Reason = reason })

    match unmatched with
    | Some mismatch -> Error mismatch
    | None -> Ok(site.Stats count)
