/// Converts a group's trace to a sequence of TableRaft's actions, for TLC (tla/TableRaftTrace.tla). In TableRaft term and vote are durable
/// at once, and a sync covers all writes of a node. So term and vote are reported with their group commit, and a group commit when it is
/// complete, if it reached the disk. Snapshots, lost disks and events without changes are omitted.
module Regatta.Spec.TlaTrace

open System.Collections.Generic
open Regatta.Spec.RaftTrace

type private Node() =
    member val Run = 0 with get, set
    /// The written term, and the last one reported to TableRaft.
    member val Term = 0L with get, set
    member val Emitted = struct (0L, 0L) with get, set
    member val Votes = List<struct (int64 * int64)>() with get
    member val HasEntries = false with get, set
    member val LeaderTerm = 0L with get, set

/// The group commits that reached the disk, by node, run and number.
let private durableCommits (events: Event list) =
    let durable = HashSet<struct (int64 * int * int64)>()
    let run = Dictionary<int64, int>()
    let taken = HashSet<struct (int64 * int * int64)>()
    let runOf node = if run.ContainsKey node then run[node] else 0

    for event in events do
        match event.Act with
        | Began(_, groupCommits) ->
            for struct (node, takenRun, groupCommit) in taken do
                if node = event.Node && takenRun = runOf node && groupCommit <= groupCommits then
                    durable.Add(struct (node, takenRun, groupCommit)) |> ignore

            run[event.Node] <- runOf event.Node + 1
        | Taken groupCommit -> taken.Add(struct (event.Node, runOf event.Node, groupCommit)) |> ignore
        | Synced groupCommit -> durable.Add(struct (event.Node, runOf event.Node, groupCommit)) |> ignore
        | _ -> ()

    durable

type private Translator(durable: HashSet<struct (int64 * int * int64)>) =
    let nodes = Dictionary<int64, Node>()
    let leaders = Dictionary<int64, int64>()
    let actions = List<string>()

    let nodeOf id =
        if not (nodes.ContainsKey id) then nodes[id] <- Node()
        nodes[id]

    let emit (name: string) (numbers: int64 list) =
        let arguments = numbers |> List.map string |> String.concat ", "
        actions.Add $"<<\"{name}\", {arguments}>>"

    let emitHardState id (node: Node) (struct (term, vote)) =
        let struct (lastTerm, voted) = node.Emitted

        if term > lastTerm || vote <> voted then
            if vote = id then emit "Stand" [ id ]
            elif vote <> 0L then emit "Vote" [ vote; id ]
            else emit "HearTerm" [ id; term ]

            node.Emitted <- struct (term, vote)

    let rec write id (node: Node) steps =
        match steps with
        | [] -> ()
        | Hard(term, vote, _, _) :: rest ->
            node.Votes.Add(struct (term, vote))
            node.Term <- term
            if node.LeaderTerm < term then node.LeaderTerm <- 0L
            write id node rest
        | Delete(_, _) :: Hard _ :: _ -> failwith "A trace for TLC must be without snapshots and cuts."
        | Delete _ :: rest -> write id node rest
        | Put(_, term, _) :: rest when node.LeaderTerm = term ->
            node.HasEntries <- true
            emit "Propose" [ id ]
            write id node rest
        | Put(first, _, _) :: _ ->
            node.HasEntries <- true

            let puts =
                steps
                |> List.takeWhile (function
                    | Put _ -> true
                    | _ -> false)

            emit "Receive" [ id; node.Term; first - 1L; first - 1L + int64 puts.Length ]
            write id node (List.skip puts.Length steps)

    let take id (node: Node) groupCommit =
        if durable.Contains(struct (id, node.Run, groupCommit)) then
            Seq.iter (emitHardState id node) node.Votes
            if node.HasEntries then emit "Sync" [ id ]

        node.Votes.Clear()
        node.HasEntries <- false

    member _.Actions = List.ofSeq actions

    member _.Translate(group: int64, event: Event) =
        let id = event.Node
        let node = nodeOf id

        match event.Act with
        | Began _ ->
            if node.Run > 0 then emit "Crash" [ id ]
            let struct (term, _) = node.Emitted
            node.Run <- node.Run + 1
            node.Term <- term
            node.LeaderTerm <- 0L
            node.Votes.Clear()
            node.HasEntries <- false
        | Wrote(g, steps) when g = group -> write id node steps
        | Taken groupCommit -> take id node groupCommit
        | Won(g, term) when g = group ->
            leaders[term] <- id
            node.LeaderTerm <- term
            emit "Win" [ id ]
        | Matched(g, term, index) when g = group && node.Term = term ->
            emit "Receive" [ id; term; index; index ]
            emit "Acknowledge" [ id; leaders[term]; index ]
        | Committed(g, index) when g = group && node.LeaderTerm > 0L -> emit "Commit" [ id; index ]
        | _ -> ()

/// The module TraceData, and the constants of its model.
let toModule (group: int64) (events: Event list) =
    let translator = Translator(durableCommits events)

    for event in events do
        translator.Translate(group, event)

    let steps =
        events
        |> List.collect (fun event ->
            match event.Act with
            | Wrote(g, steps) when g = group -> steps
            | _ -> [])

    let greatest choose = steps |> List.choose choose |> List.max

    let term =
        function
        | Hard(term, _, _, _) -> Some term
        | _ -> None

    let index =
        function
        | Put(index, _, _) -> Some index
        | _ -> None

    let actions = translator.Actions |> String.concat ",\n    "
    let text = $"---- MODULE TraceData ----\nTrace == <<\n    {actions}>>\n====\n"

    {| Text = text
       Actions = translator.Actions.Length
       MaxTerm = greatest term
       MaxLog = greatest index |}
