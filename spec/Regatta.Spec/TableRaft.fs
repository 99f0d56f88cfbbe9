/// A transition system of one table's Raft group: a second implementation of tla/TableRaft.tla with the same actions. Both must have the
/// same number of states. See the comments there.
module Regatta.Spec.TableRaft

open System.Text

type Entry = { Term: int; By: int }

type Role =
    | Follower
    | Candidate
    | Leader
    | Empty

type Node =
    {
        Term: int
        Vote: int
        Log: Entry list
        Disk: Entry list
        Role: Role
        Votes: Set<int>
        Commit: int
        /// By member, starting at 0.
        MatchIndex: int list
        VerifiedIndex: int
        MinRecoveryTerm: int
    }

/// Nodes and terms start at 1; lists start at 0.
type State =
    { Nodes: Node list
      LeaderLog: Entry list list
      LeaderCommit: int list
      LeadersOf: Set<int> list
      Acknowledged: Entry list
      Wipes: int }

type Bounds = { Members: int; MaxTerm: int; MaxLog: int; MaxWipes: int; FirstLeader: int }

/// The injectable bugs.
type Fault =
    | Nothing
    | AcknowledgesBeforeTheSync
    | CountsItsOwnLogBeforeTheSync
    | ForgetsItsVote
    | VotesWithoutItsDisk
    | TruncatesWhereTermsMatch
    | KeepsAStaleTailUnderASnapshot
    | CountsWhatALostDiskAcknowledged
    | ProposesInAnothersTerm
    | CommitsAnEntryOfAnOlderTerm
    | CommitsByTheMedianOfReplies

let private nobody = 0
let private lastTerm (log: Entry list) = if log.IsEmpty then 0 else (List.last log).Term
let private prefix length (log: Entry list) = List.truncate length log
let private isPrefix (a: Entry list) (b: Entry list) = a.Length <= b.Length && prefix a.Length b = a
let private isMajority (voters: Set<int>) all = 2 * voters.Count > all
let private at index (log: Entry list) = log[index - 1]

/// The length of the common prefix of two logs.
let private common (a: Entry list) (b: Entry list) = Seq.zip a b |> Seq.takeWhile (fun (x, y) -> x = y) |> Seq.length
let private agree a b length = common a b >= length
let private durable (node: Node) = common node.Log node.Disk

let initial (bounds: Bounds) =
    let leads id = id = bounds.FirstLeader

    { Nodes =
        [ for id in 1 .. bounds.Members ->
              { Term = (if bounds.FirstLeader = 0 then 0 else 1)
                Vote = bounds.FirstLeader
                Log = []
                Disk = []
                Role = (if leads id then Leader else Follower)
                Votes = Set.empty
                Commit = 0
                MatchIndex = List.replicate bounds.Members 0
                VerifiedIndex = 0
                MinRecoveryTerm = 0 } ]
      LeaderLog = List.replicate bounds.MaxTerm []
      LeaderCommit = List.replicate bounds.MaxTerm 0
      LeadersOf = [ for term in 1 .. bounds.MaxTerm -> if term = 1 then Set.remove 0 (Set.singleton bounds.FirstLeader) else Set.empty ]
      Acknowledged = []
      Wipes = 0 }

let private put index value list = List.updateAt (index - 1) value list

let next (bounds: Bounds) (fault: Fault) (state: State) : State seq =
    let node id = state.Nodes[id - 1]
    let ids = [ 1 .. bounds.Members ]
    let set id changed = { state with Nodes = put id changed state.Nodes }
    let noAcks = List.replicate bounds.Members 0
    let isEmpty id = (node id).Role = Empty
    let isLeader id = (node id).Role = Leader
    let becomeFollower term (n: Node) = { n with Term = term; Role = Follower; Votes = Set.empty; MatchIndex = noAcks }
    let present = List.filter (isEmpty >> not) ids
    let leaders = List.filter isLeader ids

    let campaign id =
        let n = node id

        [ if n.Role <> Leader && n.Term < bounds.MaxTerm then
              set
                  id
                  { n with
                      Term = n.Term + 1
                      Vote = id
                      Role = Candidate
                      Votes = Set.singleton id
                      VerifiedIndex = 0 } ]

    let vote candidate voter =
        let c, v = node candidate, node voter
        let isUpToDate = lastTerm c.Log > lastTerm v.Log || (lastTerm c.Log = lastTerm v.Log && c.Log.Length >= v.Log.Length)
        let canVote = v.Term < c.Term || (v.Term = c.Term && (v.Vote = nobody || v.Vote = candidate) && v.Role = Follower)

        [ if candidate <> voter && c.Role = Candidate && isUpToDate && canVote && not (c.Votes.Contains voter) then
              let voted =
                  { becomeFollower c.Term v with
                      Vote = candidate
                      VerifiedIndex = (if v.Term = c.Term then v.VerifiedIndex else 0) }

              let counted = { c with Votes = c.Votes.Add voter }
              { state with Nodes = state.Nodes |> put voter voted |> put candidate counted } ]

    let updateTerm id other =
        let n, m = node id, node other
        [ if n.Term < m.Term then set id { becomeFollower m.Term n with Vote = nobody; VerifiedIndex = 0 } ]

    let becomeLeader id =
        let n = node id

        [ if n.Role = Candidate && isMajority n.Votes bounds.Members then
              { set id { n with Role = Leader; Votes = Set.empty } with
                  LeadersOf = put n.Term (state.LeadersOf[n.Term - 1].Add id) state.LeadersOf
                  LeaderLog = put n.Term n.Log state.LeaderLog } ]

    let propose id =
        let n = node id

        [ if n.Log.Length < bounds.MaxLog then
              let log = n.Log @ [ { Term = n.Term; By = id } ]
              let isAlone = state.LeadersOf[n.Term - 1] = Set.singleton id

              { set id { n with Log = log } with
                  LeaderLog = (if isAlone then put n.Term log state.LeaderLog else state.LeaderLog) } ]

    let skipStepDown id other =
        let n, m = node id, node other

        [ if fault = ProposesInAnothersTerm && n.Role = Leader && n.Term < m.Term then
              set id { n with Term = m.Term; Vote = nobody } ]

    let receive id term =
        let n, leaderLog = node id, state.LeaderLog[term - 1]

        [ if term >= n.Term && not (state.LeadersOf[term - 1].Contains id) then
              for from in 0 .. min leaderLog.Length n.Log.Length do
                  if from = 0 || (at from n.Log).Term = (at from leaderLog).Term then
                      for upTo in from .. leaderLog.Length do
                          let differs =
                              List.exists (fun i -> i <= n.Log.Length && (at i n.Log).Term <> (at i leaderLog).Term) [ from + 1 .. upTo ]

                          let last = if differs || fault = TruncatesWhereTermsMatch then upTo else max upTo n.Log.Length
                          let log = [ for i in 1..last -> if i > from && i <= upTo then at i leaderLog else at i n.Log ]
                          let isSameTerm = n.Term = term

                          set
                              id
                              { becomeFollower term n with
                                  Vote = (if isSameTerm then n.Vote else nobody)
                                  Log = log
                                  VerifiedIndex = (if isSameTerm then max n.VerifiedIndex upTo else upTo)
                                  Commit = max n.Commit (min state.LeaderCommit[term - 1] upTo) } ]

    let sync id =
        let n = node id
        [ if n.Disk <> n.Log then set id { n with Disk = n.Log } ]

    let acknowledge id leader =
        let n, l = node id, node leader
        let upTo = if fault = AcknowledgesBeforeTheSync then n.VerifiedIndex else min n.VerifiedIndex (durable n)

        [ if id <> leader && n.Role = Follower && n.Term = l.Term && upTo > l.MatchIndex[id - 1] then
              set leader { l with MatchIndex = put id upTo l.MatchIndex } ]

    let commit leader index =
        let l = node leader

        let holds id =
            if id <> leader then l.MatchIndex[id - 1]
            elif fault = CountsItsOwnLogBeforeTheSync then l.Log.Length
            else durable l

        let holders = ids |> List.filter (fun id -> holds id >= index)

        // The match index of a majority, including the leader.
        let isMedian count = 2 * min (if List.contains leader holders then count else count - 1) holders.Length > count

        let hasQuorum =
            if fault = CommitsByTheMedianOfReplies then
                ids |> List.exists (fun count -> 2 * count > bounds.Members && isMedian count)
            else
                isMajority (Set.ofList holders) bounds.Members

        let isOfThisTerm = (at index l.Log).Term = l.Term || fault = CommitsAnEntryOfAnOlderTerm

        [ if isOfThisTerm && hasQuorum then
              { set leader { l with Commit = index } with
                  LeaderCommit = put l.Term (max state.LeaderCommit[l.Term - 1] index) state.LeaderCommit
                  Acknowledged = (if index > state.Acknowledged.Length then prefix index l.Log else state.Acknowledged) } ]

    let install id leader =
        let n, l = node id, node leader
        let index = l.Commit

        [ if id <> leader && n.Role <> Empty && l.Term >= n.Term && index > n.Commit then
              let continues = index <= n.Log.Length && (at index n.Log).Term = (at index l.Log).Term
              let keepsTail = (continues || fault = KeepsAStaleTailUnderASnapshot) && index <= n.Log.Length
              let log = prefix index l.Log @ (if keepsTail then List.skip index n.Log else [])
              let isSameTerm = n.Term = l.Term

              set
                  id
                  { becomeFollower l.Term n with
                      Vote = (if isSameTerm then n.Vote else nobody)
                      Log = log
                      Disk = log
                      VerifiedIndex = (if isSameTerm then max n.VerifiedIndex index else index)
                      Commit = index } ]

    let crash id =
        let n = node id

        set
            id
            { becomeFollower n.Term n with
                Log = n.Disk
                Vote = (if fault = ForgetsItsVote then nobody else n.Vote)
                Commit = 0
                VerifiedIndex = 0 }

    let wipe id =
        [ if state.Wipes < bounds.MaxWipes then
              let lost =
                  { Term = 0
                    Vote = nobody
                    Log = []
                    Disk = []
                    Role = (if fault = VotesWithoutItsDisk then Follower else Empty)
                    Votes = Set.empty
                    Commit = 0
                    MatchIndex = noAcks
                    VerifiedIndex = 0
                    MinRecoveryTerm = 0 }

              { set id lost with Wipes = state.Wipes + 1 } ]

    let queryTerms id =
        let n = node id
        let known = List.except [ id ] present

        [ if n.MinRecoveryTerm = 0 && isMajority (Set.ofList known) (bounds.Members - 1) then
              set
                  id
                  { n with
                      MinRecoveryTerm = 1 + (known |> List.map (fun other -> (node other).Term) |> List.max) } ]

    let rejoin id leader =
        let n, l = node id, node leader
        let followers = present |> List.filter (fun other -> other <> id && (node other).Term = l.Term) |> Set.ofList

        [ if
              n.MinRecoveryTerm > 0
              && l.Term + 1 >= n.MinRecoveryTerm
              && isMajority followers bounds.Members
              && l.Commit > 0
              && (at l.Commit l.Log).Term = l.Term
          then
              let taken = prefix l.Commit l.Log

              let back =
                  { n with
                      Term = l.Term
                      Vote = leader
                      Log = taken
                      Disk = taken
                      Role = Follower
                      Commit = l.Commit
                      VerifiedIndex = l.Commit
                      MinRecoveryTerm = 0 }

              let kept = if fault = CountsWhatALostDiskAcknowledged then l else { l with MatchIndex = put id 0 l.MatchIndex }

              { state with Nodes = state.Nodes |> put id back |> put leader kept } ]

    seq {
        for id in present do
            yield! campaign id
            yield! becomeLeader id
            yield! sync id
            crash id

        for id in ids do
            yield! wipe id

        for id in present do
            for other in ids do
                yield! vote other id
                yield! updateTerm id other
                yield! skipStepDown id other

            for term in 1 .. bounds.MaxTerm do
                if not state.LeadersOf[term - 1].IsEmpty then yield! receive id term

        for leader in leaders do
            yield! propose leader

            for id in ids do
                yield! acknowledge id leader
                yield! install id leader
                if isEmpty id then yield! rejoin id leader

            for index in (node leader).Commit + 1 .. (node leader).Log.Length do
                yield! commit leader index

        for id in List.filter isEmpty ids do
            yield! queryTerms id
    }

/// The invariants with their names in TLA+.
let invariants: (string * (State -> bool)) list =
    let electionSafety state = state.LeadersOf |> List.forall (fun winners -> winners.Count <= 1)

    let logMatching state =
        let logs = [ yield! state.Nodes |> List.map _.Log; yield! state.LeaderLog ] |> List.distinct

        let matches (a: Entry list) (b: Entry list) =
            let same = Seq.zip a b |> Seq.tryFindIndexBack (fun (x, y) -> x.Term = y.Term)
            same |> Option.forall (fun last -> agree a b (last + 1))

        List.allPairs logs logs |> List.forall (fun (a, b) -> matches a b)

    let leaderCompleteness state =
        let latest = state.LeadersOf |> List.tryFindIndexBack (fun winners -> not winners.IsEmpty) |> Option.map ((+) 1)

        state.Nodes |> List.forall (fun n -> n.Role <> Leader || Some n.Term < latest || isPrefix state.Acknowledged n.Log)

    let stateMachineSafety state =
        state.Nodes
        |> List.forall (fun n ->
            n.Commit <= n.Log.Length && n.Commit <= state.Acknowledged.Length && agree n.Log state.Acknowledged n.Commit)

    [ "ElectionSafety", electionSafety
      "LogMatching", logMatching
      "LeaderCompleteness", leaderCompleteness
      "StateMachineSafety", stateMachineSafety ]

/// States are equal if their texts are equal.
let key (state: State) =
    let text = StringBuilder()
    let number (value: int) = text.Append(char (value + 1)) |> ignore

    let log (entries: Entry list) =
        number entries.Length

        for entry in entries do
            number entry.Term
            number entry.By

    let nodeSet (members: Set<int>) =
        number members.Count
        Set.iter number members

    for n in state.Nodes do
        number n.Term
        number n.Vote
        log n.Log
        log n.Disk

        number (
            match n.Role with
            | Follower -> 0
            | Candidate -> 1
            | Leader -> 2
            | Empty -> 3
        )

        nodeSet n.Votes
        number n.Commit
        List.iter number n.MatchIndex
        number n.VerifiedIndex
        number n.MinRecoveryTerm

    List.iter log state.LeaderLog
    List.iter number state.LeaderCommit
    List.iter nodeSet state.LeadersOf
    log state.Acknowledged
    number state.Wipes
    text.ToString()
