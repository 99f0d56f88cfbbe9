namespace Regatta.Replication.Tests

open System
open System.Collections.Generic
open System.Text
open Regatta.Protocol.Sessions
open Regatta.Replication.Freshness

/// Tests each follower node's staleness bound with delayed and lost probes, against the times of the leader site's writes.
[<Sealed>]
type Bounds(context: SimulationContext, site: LeaderSite, table: ReplicatedTable, bug: PlantedBug) =
    let nodes = table.Groups.Nodes
    let fresh = nodes |> Array.map TableFreshness
    let isUp (node: FollowerNode) = not (node.IsDown || node.IsClosed)

    let check index =
        let node = nodes[index]

        if isUp node then
            let timestamp = fresh[index].Timestamp
            let missing = node.Revision + 1L

            if missing <= table.Own.Revision && table.Own.WrittenAt missing < timestamp then
                context.Blame
                    $"{node} is at revision {node.Revision} and says that it has everything from before {TimeSpan timestamp}, and revision {missing} was written at {TimeSpan(table.Own.WrittenAt missing)}"

    /// What the leader site's node answers now: its leader knows by a heartbeat a while ago.
    let answer () =
        match site[table.Name] with
        | Answers answering when Object.ReferenceEquals(answering.Table, table.Own) ->
            let revision = table.Own.Revision
            Some struct (revision, snd (table.Own.At revision), (context.While 300).Ticks)
        | _ -> None

    let take index (asking: TableFreshness) asked (struct (revision, chain, age: int64)) =
        if isUp nodes[index] && Object.ReferenceEquals(asking, fresh[index]) then
            let since = if bug = CountsFromTheAnswer then context.Time.GetTimestamp() else asked
            let watermark = FreshnessWatermark(revision, chain, since - age)
            asking.Observe &watermark
            context.Tell(fun () -> $"{nodes[index]} hears that revision {revision} was the last one at {TimeSpan watermark.Timestamp}")
            check index

    /// A node asks; the answer comes in a while, or never.
    member _.Probe(index: int) =
        let asked = context.Time.GetTimestamp()
        let asking = fresh[index]

        if not (context.Happens 10) then
            context.After(
                context.While 400,
                fun () ->
                    match answer () with
                    | Some answer when not (context.Happens 10) ->
                        context.After(context.While 800, (fun () -> take index asking asked answer))
                    | _ -> ()
            )

        check index

    /// The node's process is another one.
    member _.Forget(index: int) = fresh[index] <- TableFreshness nodes[index]

    member _.CheckTheEnd() =
        for index in 0 .. nodes.Length - 1 do
            let age = TimeSpan(context.Time.GetTimestamp() - fresh[index].Timestamp)

            if age > TimeSpan.FromSeconds 1.0 then
                context.Blame $"{nodes[index]} says that it is up to {age} stale when all has been well"

/// A session that switches between nodes and tables, with the token format of nodes and clients. It must never read an older state than it
/// has seen.
[<Sealed>]
type HoppingSession(context: SimulationContext, tables: unit -> ReplicatedTable list, bug: PlantedBug) =
    let seen = Dictionary<int64, int64>()
    let mutable token = SessionToken.Empty
    let mutable reads = 0

    let seenOf (table: ReplicatedTable) =
        match seen.TryGetValue table.Incarnation.Number with
        | true, revision -> revision
        | false, _ -> 0L

    let note (table: ReplicatedTable) revision =
        let told = SeenTable(table.Incarnation.History, table.Incarnation.Number, revision)
        token <- token.With(ReadOnlySpan(Encoding.UTF8.GetBytes table.Name), &told)
        seen[table.Incarnation.Number] <- max revision (seenOf table)

    let read (table: ReplicatedTable) (node: FollowerNode) =
        reads <- reads + 1

        if node.Revision < seenOf table then
            context.Blame $"a session was shown revision {node.Revision} by {node}, and has seen {seenOf table}"

        note table node.Revision

    /// As a node does it with the token that comes.
    let serve (table: ReplicatedTable) (node: FollowerNode) =
        let name = Encoding.UTF8.GetBytes table.Name

        match token.Find(table.Incarnation.History, ReadOnlySpan name) |> Option.ofNullable with
        | Some told when told.Number < table.Incarnation.Number ->
            let fresh = SeenTable(table.Incarnation.History, table.Incarnation.Number, 0L)
            token <- token.Instead(ReadOnlySpan name, &fresh)
        // The node has not heard of the new table yet, or of what was seen of it: it would wait.
        | Some told when bug <> ForgetsTheSession && (told.Number > table.Incarnation.Number || told.Revision > node.Revision) -> ()
        | _ -> read table node

    member _.Reads = reads

    member _.Step() =
        // It travels as text.
        match SessionToken.TryParse(token.ToString()) with
        | true, NonNull again, _ -> token <- again
        | _, _, problem -> context.Blame $"a token cannot be read: {problem}"

        let table = context.Choose(Array.ofList (tables ()))
        let node = context.Choose table.Groups.Nodes

        if context.Random.Next 4 = 0 then
            table.Own.Write()
            note table table.Own.Revision
        elif not (node.IsDown || node.IsClosed) then
            serve table node
