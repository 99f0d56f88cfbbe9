/// Real cores as a transition system: every order in which messages arrive, are lost and come twice, every crash and every write that is cut short. The steps are those of
/// tla/RaftCore.tla, and there must be as many states.
module Regatta.Spec.Tests.CoreExplorer

open System
open System.Collections.Generic
open System.Text
open Regatta.Raft.Core

/// What a test may do wrong around a core that is right.
type Fault =
    | Nothing
    | AcknowledgesBeforeTheSync
    | CountsItsOwnLogBeforeTheSync
    | ForgetsItsVote

[<NoComparison>]
type Bounds =
    {
        Size: int
        /// The members at the beginning; the other nodes have an empty disk and know no members.
        Voters: NodeSet
        /// Most changes of the membership in a log.
        MaxChanges: int
        MaxTerm: int64
        MaxLog: int64
        MaxInFlight: int
        /// Who leads term 1 at the beginning; 0: nobody.
        FirstLeader: int
    }

/// From index 1 on.
type Log = EntryHeader list

[<NoEquality; NoComparison>]
type Node =
    {
        Core: RaftCore
        /// What survives a crash.
        Disk: Log
        /// The write that runs, and whether the log was not truncated since it began.
        Writing: (LogEndMarker * Log) voption
    }

[<NoEquality; NoComparison>]
type State =
    {
        Nodes: Node array
        /// Messages that may still arrive, by their texts.
        Net: Map<string, Message>
        /// By term, from 1 on.
        LeadersOf: NodeSet array
        /// What was acknowledged to clients.
        Acknowledged: Log
        Alarm: bool
    }

let private logOf (core: RaftCore) : Log = List.ofSeq (core.LogTerms.GetHeaders(1L, core.LogTerms.LastIndex))

let private newCore (bounds: Bounds) id (hardState: HardState) (log: Log) =
    let members = if bounds.Voters.Contains id then Membership bounds.Voters else Membership()
    let options = FlowControlOptions(MaxEntriesPerMessage = 1, MaxEntriesInFlight = bounds.MaxInFlight)
    RaftCore(id, hardState, LogTermIndex(0L, 0L, members, log), 0L, options)

/// Elects the first leader, if there is to be one, and waits until all follow it.
let private elect (cores: RaftCore array) first =
    let messages = Queue<Message>()
    let sent = List<Message>()

    let receive (message: Message) =
        let core = cores[message.To - 1]
        core.Receive message |> ignore
        core.TakeMessages sent
        Seq.iter messages.Enqueue sent
        sent.Clear()

    if first <> 0 then receive (Message(MessageKind.Campaign, (if first = 1 then 2 else 1), first, 0L))

    while messages.Count > 0 do
        receive (messages.Dequeue())

let initial (bounds: Bounds) =
    let cores = [| for id in 1 .. bounds.Size -> newCore bounds id (HardState(0L, 0)) [] |]
    elect cores bounds.FirstLeader

    { Nodes = [| for core in cores -> { Core = core; Disk = []; Writing = ValueNone } |]
      Net = Map.empty
      LeadersOf =
        [| for term in 1L .. bounds.MaxTerm ->
               if term = 1L && bounds.FirstLeader <> 0 then NodeSet.Of [ bounds.FirstLeader ] else NodeSet.Empty |]
      Acknowledged = []
      Alarm = false }

let private number (text: StringBuilder) (value: int64) = text.Append(char (value + 1L)) |> ignore

let private header text (entry: EntryHeader) =
    number text entry.Term
    number text (int64 entry.Membership.Voters.Bits)
    number text (int64 entry.Membership.Learners.Bits)

let private messageKey (message: Message) =
    let text = StringBuilder()

    for value in
        [ int64 message.Kind
          int64 message.From
          int64 message.To
          message.Term
          message.Index
          message.LogTerm
          message.CommitIndex
          (if message.IsGrantedOrAccepted then 1L else 0L)
          (if message.IsMember then 1L else 0L) ] do
        number text value

    for entry in message.Entries do
        header text entry

    text.ToString()

/// A message of a former term says only that its receiver's term is greater, which it may hear at any time. A candidate cannot get a vote that was given, and a reply to a node that does not ask
/// says nothing.
let private isRelevant (nodes: Node array) (message: Message) =
    let receiver = nodes[message.To - 1].Core

    message.Term >= receiver.Term
    && match message.Kind with
       | MessageKind.NewTerm -> false
       | MessageKind.Vote -> message.Term > receiver.Term || receiver.HardState.Vote = 0
       | MessageKind.VoteReply ->
           message.IsGrantedOrAccepted && receiver.Role = Role.Candidate && not (receiver.GrantedVotes.Contains message.From)
       | MessageKind.AppendReply -> receiver.Role = Role.Leader
       | _ -> true

let private memberships (bounds: Bounds) =
    let subsets = [ for bits in 0UL .. (1UL <<< bounds.Size) - 1UL -> NodeSet(bits <<< 1) ]

    [ for voters in subsets do
          for learners in subsets do
              if voters.Count > 0 && voters.Intersect(learners).Count = 0 then Membership(voters, learners) ]

let next (bounds: Bounds) (fault: Fault) (state: State) : State seq =
    let ids = [ 1 .. bounds.Size ]
    let node id = state.Nodes[id - 1]

    /// A node goes on with a changed core, and sends what is due.
    let updateNode id (node: Node) =
        let core = node.Core

        match fault, core.Role with
        | AcknowledgesBeforeTheSync, Role.Follower
        | CountsItsOwnLogBeforeTheSync, Role.Leader -> core.OnPersisted core.LogEnd
        | _ -> ()

        let sent = List<Message>()
        core.TakeMessages sent
        let nodes = Array.updateAt (id - 1) node state.Nodes
        let net = Seq.fold (fun net message -> Map.add (messageKey message) message net) state.Net sent

        { state with
            Nodes = nodes
            Net = Map.filter (fun _ message -> isRelevant nodes message) net
            LeadersOf =
                (if core.Role = Role.Leader then
                     Array.updateAt (int core.Term - 1) (state.LeadersOf[int core.Term - 1].With id) state.LeadersOf
                 else
                     state.LeadersOf)
            Acknowledged =
                // One that commits its own removal does not lead any more.
                (if
                     (core.Role = Role.Leader || state.Nodes[id - 1].Core.Role = Role.Leader)
                     && core.CommitIndex > state.Acknowledged.Length
                 then
                     List.truncate (int core.CommitIndex) (logOf core)
                 else
                     state.Acknowledged) }

    let step id (act: RaftCore -> unit) =
        let changed = { node id with Core = RaftCore((node id).Core) }
        act changed.Core
        updateNode id changed

    let deliver (message: Message) =
        let receiver = node message.To
        let changed = { receiver with Core = RaftCore receiver.Core }
        let isContradiction = changed.Core.Receive(message).HasDiverged
        { updateNode message.To changed with Alarm = state.Alarm || isContradiction }

    let endWrite id (extent: LogEndMarker, entries) =
        let changed = { Core = RaftCore((node id).Core); Disk = entries; Writing = ValueNone }
        changed.Core.OnPersisted extent
        updateNode id changed

    let crash id entries =
        let hardState = (node id).Core.HardState
        let restored = if fault = ForgetsItsVote then HardState(hardState.Term, 0) else hardState
        updateNode id { Core = newCore bounds id restored entries; Disk = entries; Writing = ValueNone }

    seq {
        for id in ids do
            let { Core = core; Disk = disk; Writing = writing } = node id

            if core.Role <> Role.Leader && core.Term < bounds.MaxTerm then
                let other = if id = 1 then 2 else 1
                step id (fun core -> core.Receive(Message(MessageKind.Campaign, other, id, core.Term)) |> ignore)

            if core.Role = Role.Leader && core.LogTerms.LastIndex < bounds.MaxLog then
                step id (fun core -> core.Propose() |> ignore)

                if (logOf core |> List.filter (fun entry -> not entry.Membership.IsEmpty)).Length < bounds.MaxChanges then
                    for next in memberships bounds do
                        if next <> core.Membership && isNull (RaftCore(core).ProposeMembership next) then
                            step id (fun core -> core.ProposeMembership next |> ignore)

            crash id disk

            match writing with
            | ValueNone ->
                if core.DurableIndex < core.LogTerms.LastIndex then
                    { state with
                        Nodes = Array.updateAt (id - 1) { node id with Writing = ValueSome(core.LogEnd, logOf core) } state.Nodes }
            | ValueSome(extent, entries) ->
                endWrite id (extent, entries)
                crash id entries

            for other in ids do
                if core.Term < (node other).Core.Term then
                    step id (fun core -> core.Receive(Message(MessageKind.NewTerm, other, id, (node other).Core.Term)) |> ignore)

                if core.Role = Role.Leader && other <> id then step id _.OnMessagesLost(other)

        for message in state.Net.Values do
            deliver message
    }

/// The invariants, by their names in the specification.
let invariants: (string * (State -> bool)) list =
    let agree (a: Log) (b: Log) length = a.Length >= length && b.Length >= length && List.truncate length a = List.truncate length b

    let logMatching state =
        let logs = state.Nodes |> Array.map (_.Core >> logOf) |> Array.distinct

        Array.allPairs logs logs
        |> Array.forall (fun (a, b) ->
            Seq.zip a b
            |> Seq.tryFindIndexBack (fun (x: EntryHeader, y: EntryHeader) -> x.Term = y.Term)
            |> Option.forall (fun last -> agree a b (last + 1)))

    let leaderCompleteness state =
        let latest = 1 + Array.FindLastIndex(state.LeadersOf, (fun winners -> winners.Count > 0))

        state.Nodes
        |> Array.forall (fun { Core = core } ->
            core.Role <> Role.Leader || core.Term < latest || agree state.Acknowledged (logOf core) state.Acknowledged.Length)

    let stateMachineSafety state =
        state.Nodes |> Array.forall (fun { Core = core } -> agree (logOf core) state.Acknowledged (int core.CommitIndex))

    [ "ElectionSafety", (fun state -> state.LeadersOf |> Array.forall (fun winners -> winners.Count <= 1))
      "LogMatching", logMatching
      "LeaderCompleteness", leaderCompleteness
      "StateMachineSafety", stateMachineSafety
      "NoFalseAlarm", (fun state -> not state.Alarm) ]

/// Two states are one if they have one text. Not in it is what has no part in these steps: whether a leader is silent, and who answered over the present connection.
let key (state: State) =
    let text = StringBuilder()
    let number (value: int64) = number text value

    let log (entries: Log) =
        number entries.Length
        List.iter (header text) entries

    for { Core = core; Disk = disk; Writing = writing } in state.Nodes do
        number core.Term
        number core.HardState.Vote
        number (int64 core.Role)
        number core.LeaderId
        number (int64 core.GrantedVotes.Bits)
        log (logOf core)
        number core.DurableIndex
        number core.CommitIndex
        number core.MatchIndex
        log disk

        match writing with
        | ValueSome(extent, entries) ->
            log entries
            number (if extent.TruncationCount = core.LogEnd.TruncationCount then 1L else 0L)
        | ValueNone -> number 0L

        for member' in core.Progress do
            number member'.Node
            number member'.MatchIndex
            // Whether one that holds nothing is a member makes no difference.
            number (if member'.HasConfirmedMembership && member'.MatchIndex > 0L then 1L else 0L)
            number member'.Next
            number (int64 member'.State)
            number member'.SentCommit

    number state.Net.Count

    for message in state.Net.Keys do
        number message.Length
        text.Append message |> ignore

    for winners in state.LeadersOf do
        number (int64 winners.Bits)

    log state.Acknowledged
    number (if state.Alarm then 1L else 0L)
    text.ToString()
