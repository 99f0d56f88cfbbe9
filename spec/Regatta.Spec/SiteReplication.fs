/// A transition system of a table at a leader site and a follower site: a second implementation of tla/SiteReplication.tla with the same
/// actions. Both must have the same number of states. See the comments there.
module Regatta.Spec.SiteReplication

open System.Text

/// The fork that it was written in.
type Change = int

type Kind =
    | Changes
    | Whole

type Entry = { Kind: Kind; From: int; Changes: Change list }

type Node = { Applied: int; Data: Change list; Revision: int }

/// Nodes, revisions and indexes start at 1; lists start at 0.
type State =
    { History: Change list
      Forks: int
      OldHistories: Set<Change list>
      Oldest: int
      Entries: Entry list
      Nodes: Node list
      Puller: int
      Stream: int
      Inbox: (int * Change list) option
      PendingIndex: int
      Staged: Change list
      AdoptAt: int
      Adoptions: int
      Moves: int }

type Bounds =
    { Members: int
      MaxRevision: int
      MaxForks: int
      MaxEntries: int
      MaxAdoptions: int
      MaxMoves: int }

/// The injectable bugs.
type Fault =
    | Nothing
    | IgnoresTheChainHash
    | SwapIsNotAtomic
    | SharesARevisionInsideABatch
    | AppliesWithoutTheRevisionCheck
    | ContinuesAfterASkippedBatch
    | DoesNotWaitForItsBatch

let private prefix length (changes: Change list) = List.truncate length changes
let private isPrefix (a: Change list) (b: Change list) = a.Length <= b.Length && prefix a.Length b = a

let initial (bounds: Bounds) =
    [ for puller in 1 .. bounds.Members ->
          { History = []
            Forks = 0
            OldHistories = Set.empty
            Oldest = 1
            Entries = []
            Nodes = List.replicate bounds.Members { Applied = 0; Data = []; Revision = 0 }
            Puller = puller
            Stream = 0
            Inbox = None
            PendingIndex = 0
            Staged = []
            AdoptAt = 0
            Adoptions = 0
            Moves = 0 } ]

let next (bounds: Bounds) (fault: Fault) (state: State) : State seq =
    let pulling = state.Nodes[state.Puller - 1]
    let hasChain = pulling.Revision >= state.Oldest - 1 && pulling.Revision <= state.History.Length

    let hasSameChain =
        prefix pulling.Revision pulling.Data = prefix pulling.Revision state.History || fault = IgnoresTheChainHash

    let isIdle = state.Stream = 0 && state.Inbox.IsNone && state.PendingIndex = 0
    let hasRoom = state.Entries.Length < bounds.MaxEntries

    let restore length =
        { state with
            Forks = state.Forks + 1
            OldHistories = state.OldHistories.Add state.History
            History = prefix length state.History
            Oldest = min state.Oldest (length + 1)
            Stream = 0 }

    let receiveBatch upTo =
        { state with
            Inbox = Some(state.Stream, state.History |> List.skip (state.Stream - 1) |> List.truncate (upTo - state.Stream + 1))
            Stream = upTo + 1 }

    let movePuller id =
        { state with
            Moves = state.Moves + 1
            Puller = id
            Stream = 0
            Inbox = None
            PendingIndex = 0
            AdoptAt = 0 }

    let apply id =
        let node = state.Nodes[id - 1]
        let entry = state.Entries[node.Applied]
        let fits = entry.From = node.Revision + 1 || fault = AppliesWithoutTheRevisionCheck
        let counts = if fault = SharesARevisionInsideABatch then 1 else entry.Changes.Length

        let applied =
            match entry.Kind with
            | Changes when fits -> { node with Data = node.Data @ entry.Changes; Revision = node.Revision + counts }
            | Whole when entry.From > node.Revision ->
                { node with
                    Data = (if fault = SwapIsNotAtomic then node.Data else entry.Changes)
                    Revision = entry.From }
            | _ -> node

        let nodes = List.updateAt (id - 1) { applied with Applied = node.Applied + 1 } state.Nodes

        if id <> state.Puller || state.PendingIndex <> node.Applied + 1 then { state with Nodes = nodes }
        elif fits || fault = ContinuesAfterASkippedBatch then { state with Nodes = nodes; PendingIndex = 0 }
        else { state with Nodes = nodes; PendingIndex = 0; Stream = 0; Inbox = None }

    seq {
        if state.History.Length < bounds.MaxRevision then { state with History = state.History @ [ state.Forks ] }
        if state.Oldest <= state.History.Length then { state with Oldest = state.Oldest + 1 }

        if isIdle && hasChain && hasSameChain then { state with Stream = pulling.Revision + 1; AdoptAt = 0 }
        if state.Stream > 0 then { state with Stream = 0 }
        if state.PendingIndex > 0 then { state with Stream = 0; Inbox = None; PendingIndex = 0 }

        match state.Inbox with
        | Some(from, changes) when hasRoom && (state.PendingIndex = 0 || fault = DoesNotWaitForItsBatch) ->
            { state with
                Entries = state.Entries @ [ { Kind = Changes; From = from; Changes = changes } ]
                Inbox = None
                PendingIndex = state.Entries.Length + 1 }
        | _ -> ()

        let isLost = pulling.Revision + 1 < state.Oldest
        let isOrdered = state.AdoptAt > 0 && state.AdoptAt = pulling.Revision

        if isIdle && state.Staged.IsEmpty && state.History.Length > pulling.Revision && (isLost || isOrdered) then
            { state with Staged = state.History }

        if isIdle && not state.Staged.IsEmpty && hasRoom then
            { state with
                Entries = state.Entries @ [ { Kind = Whole; From = state.Staged.Length; Changes = state.Staged } ]
                PendingIndex = state.Entries.Length + 1
                Staged = []
                AdoptAt = 0 }

        if state.Adoptions < bounds.MaxAdoptions && state.Stream = 0 && pulling.Revision > 0 && hasChain && not hasSameChain then
            { state with Adoptions = state.Adoptions + 1; AdoptAt = pulling.Revision }

        for length in 0 .. state.History.Length do
            if state.Forks < bounds.MaxForks && length < state.History.Length then restore length

            if state.Stream > 0 && state.Inbox.IsNone && state.Stream >= state.Oldest && length >= state.Stream then
                receiveBatch length

        for id in 1 .. bounds.Members do
            if id <> state.Puller && state.Moves < bounds.MaxMoves then movePuller id
            if state.Nodes[id - 1].Applied < state.Entries.Length then apply id
    }

/// The invariants with their names in TLA+.
let invariants: (string * (State -> bool)) list =
    let prefixes state =
        let histories = state.OldHistories.Add state.History

        state.Nodes
        |> List.forall (fun node -> node.Data.Length = node.Revision && histories |> Set.exists (isPrefix node.Data))

    let replicasAgree state =
        List.allPairs state.Nodes state.Nodes
        |> List.forall (fun (a, b) -> a.Applied <> b.Applied || (a.Data = b.Data && a.Revision = b.Revision))

    [ "Prefix_G0", prefixes; "ReplicasAgree", replicasAgree ]

/// States are equal if their texts are equal.
let key (state: State) =
    let text = StringBuilder()
    let number (value: int) = text.Append(char (value + 1)) |> ignore

    let changes (items: Change list) =
        number items.Length
        List.iter number items

    changes state.History
    number state.Forks
    number state.OldHistories.Count
    Set.iter changes state.OldHistories
    number state.Oldest
    number state.Entries.Length

    for entry in state.Entries do
        number (if entry.Kind = Changes then 0 else 1)
        number entry.From
        changes entry.Changes

    for node in state.Nodes do
        number node.Applied
        changes node.Data
        number node.Revision

    number state.Puller
    number state.Stream

    match state.Inbox with
    | Some(from, items) ->
        number from
        changes items
    | None -> number 0

    number state.PendingIndex
    changes state.Staged
    List.iter number [ state.AdoptAt; state.Adoptions; state.Moves ]
    text.ToString()
