/// Generates the traces of nodes for a path through TableRaft's states.
module Regatta.Spec.Tests.GeneratedTraces

open Regatta.Spec
open Regatta.Spec.TableRaft
open Regatta.Spec.RaftTrace

let private group = 7L

/// A node as its trace tells of it, beside its state.
type private NodeTrace = { Number: int64; GroupCommit: int64; Snapshot: LogPosition }

type private TraceState = { NodeTraces: Map<int, NodeTrace>; Events: Event list }

let private termAt index (log: Entry list) = if index = 0 then 0L else int64 log[index - 1].Term
let private endOf (log: Entry list) = { Index = int64 log.Length; Term = termAt log.Length log }
let private commonPrefixLength (a: Entry list) (b: Entry list) = Seq.zip a b |> Seq.takeWhile (fun (x, y) -> x = y) |> Seq.length

let private emit id act trace =
    let nodeTrace = trace.NodeTraces[id]

    let number =
        match act with
        | Began _ -> 1L
        | _ -> nodeTrace.Number + 1L

    let event = { Time = 0L; Node = int64 id; Number = number; Act = act }

    { NodeTraces = Map.add id { nodeTrace with Number = number } trace.NodeTraces
      Events = event :: trace.Events }

let private emitAll id acts trace = List.fold (fun trace act -> emit id act trace) trace acts

/// All that is queued is on disk.
let private sync id trace =
    let groupCommit = trace.NodeTraces[id].GroupCommit + 1L

    let trace =
        { trace with
            NodeTraces = Map.add id { trace.NodeTraces[id] with GroupCommit = groupCommit } trace.NodeTraces }

    trace |> emitAll id [ Taken groupCommit; Synced groupCommit ]

let private hardState (node: Node) (snapshot: LogPosition) = Hard(int64 node.Term, int64 node.Vote, snapshot.Index, snapshot.Term)
let private writes id steps trace = if List.isEmpty steps then trace else emit id (Wrote(group, steps)) trace

/// From one log to the other.
let private changes (before: Entry list) (after: Entry list) =
    let same = commonPrefixLength before after

    [ if same < before.Length then Delete(int64 same + 1L, int64 before.Length)
      for index in same + 1 .. after.Length do
          Put(int64 index, termAt index after, uint64 after[index - 1].By) ]

let private opened (node: Node) (snapshot: LogPosition) =
    Opened(
        group,
        { Term = int64 node.Term
          Vote = int64 node.Vote
          Snapshot = snapshot
          Log = endOf node.Log },
        snapshot.Index
    )

let private installed id (before: Entry list) (node: Node) trace =
    let snapshot = { Index = int64 node.Commit; Term = termAt node.Commit node.Log }

    let trace =
        { trace with
            NodeTraces = Map.add id { trace.NodeTraces[id] with Snapshot = snapshot } trace.NodeTraces }

    let deleted = if node.Log.Length > node.Commit then node.Commit else max before.Length node.Commit
    trace |> writes id [ Delete(1L, int64 deleted); hardState node snapshot ] |> sync id

let private hardStateDiffers (n: Node) (m: Node) = (n.Term, n.Vote) <> (m.Term, m.Vote)

/// What a node does of its own.
let private ofNode members isWiped (before: Node) (after: Node) id trace =
    let isCrash =
        after.VerifiedIndex = 0
        && not (hardStateDiffers before after)
        && after.Role = Follower
        && (after.Commit < before.Commit || after.Log <> before.Log || before.Role = Leader)

    if isWiped then
        let trace =
            { trace with
                NodeTraces =
                    Map.add id { trace.NodeTraces[id] with GroupCommit = 0L; Snapshot = { Index = 0L; Term = 0L } } trace.NodeTraces }

        let trace = trace |> emit id (Began(members, 0L))
        if after.Role = Empty then trace else trace |> emit id (opened after { Index = 0L; Term = 0L })
    elif before.Role = Empty then
        if after.Role = Empty then
            trace
        else
            trace |> writes id [ hardState after { Index = 0L; Term = 0L } ] |> sync id |> installed id [] after
    elif isCrash then
        trace |> emitAll id [ Began(members, trace.NodeTraces[id].GroupCommit); opened after trace.NodeTraces[id].Snapshot ]
    else
        let trace =
            if hardStateDiffers before after then
                trace |> writes id [ hardState after trace.NodeTraces[id].Snapshot ] |> sync id
            else
                trace

        let trace =
            if before.Role = Candidate && after.Role = Leader then trace |> emit id (Won(group, int64 after.Term)) else trace

        if after.Disk <> before.Disk && after.Commit > before.Commit then
            trace |> installed id before.Log after
        else
            let trace = trace |> writes id (changes before.Log after.Log)
            let trace = if after.Disk <> before.Disk then sync id trace else trace
            if after.Commit > before.Commit then trace |> emit id (Committed(group, int64 after.Commit)) else trace

let private ofLeader (before: Node) (after: Node) id trace =
    List.zip before.MatchIndex after.MatchIndex
    |> List.indexed
    |> List.fold
        (fun trace (at, (oldAck, newAck)) ->
            if after.Role = Leader && newAck > oldAck then
                let by, term = at + 1, int64 after.Term
                trace |> emit by (Matched(group, term, int64 newAck)) |> emit id (Counted(group, term, int64 by, int64 newAck))
            else
                trace)
        trace

let private step members (trace: TraceState) (before: State, after: State) =
    let nodes = List.zip before.Nodes after.Nodes |> List.indexed |> List.map (fun (at, pair) -> at + 1, pair)
    // Members speak before their leader counts, voters before their candidate wins.
    let changed = nodes |> List.filter (fun (_, (n, m)) -> n <> m)
    let isWiped (n: Node, m: Node) = after.Wipes > before.Wipes && n <> m

    let trace = changed |> List.fold (fun trace (id, (n, m)) -> ofNode members (isWiped (n, m)) n m id trace) trace

    changed |> List.fold (fun trace (id, (n, m)) -> ofLeader n m id trace) trace

/// The first run of all nodes, and the initial leader of some models.
let private initialTrace (first: State) =
    let members = int64 first.Nodes.Length
    let ids = [ 1 .. first.Nodes.Length ]

    let start =
        { NodeTraces = Map [ for id in ids -> id, { Number = 0L; GroupCommit = 0L; Snapshot = { Index = 0L; Term = 0L } } ]
          Events = [] }

    let blank = { first.Nodes.Head with Term = 0; Vote = 0 }

    let trace =
        ids
        |> List.fold (fun trace id -> trace |> emitAll id [ Began(members, 0L); opened blank { Index = 0L; Term = 0L } ]) start

    let leaders = ids |> List.filter (fun id -> first.Nodes[id - 1].Role = Leader)
    // A candidate votes first.
    let voters = leaders @ List.except leaders ids |> List.filter (fun id -> first.Nodes[id - 1].Term > 0)
    let vote trace id = trace |> writes id [ hardState first.Nodes[id - 1] { Index = 0L; Term = 0L } ] |> sync id
    let trace = List.fold vote trace voters
    leaders |> List.fold (fun trace id -> trace |> emit id (Won(group, int64 first.Nodes[id - 1].Term))) trace

let traceOf (path: State list) =
    let trace = List.fold (step (int64 path.Head.Nodes.Length)) (initialTrace path.Head) (List.pairwise path)
    List.rev trace.Events

/// The code writes term and vote after its log writes, so that both are durable afterwards; in TableRaft term and vote may be durable
/// alone.
let isImplementedStep (before: State, after: State) =
    List.zip before.Nodes after.Nodes |> List.forall (fun (n, m) -> not (hardStateDiffers n m) || n.Disk = n.Log)
