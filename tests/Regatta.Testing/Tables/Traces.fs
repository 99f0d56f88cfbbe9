/// Checks the traces of a test's nodes against the specification.
module Regatta.Testing.Tables.Traces

open System
open System.Collections.Generic
open System.IO
open Expecto
open Regatta.Spec
open Regatta.Testing

/// So many events before a mismatch are shown.
let private contextEventCount = 40

/// 0: none.
let private groupOf (act: RaftTrace.Act) =
    match act with
    | RaftTrace.Opened(group, _, _)
    | RaftTrace.Wrote(group, _)
    | RaftTrace.Won(group, _)
    | RaftTrace.Matched(group, _, _)
    | RaftTrace.Counted(group, _, _, _)
    | RaftTrace.Committed(group, _)
    | RaftTrace.Applied(group, _, _, _) -> group
    | RaftTrace.Began _
    | RaftTrace.Taken _
    | RaftTrace.Synced _ -> 0L

/// Remembers what came last of each group, and of nodes as wholes.
type private RecentEvents() =
    let recent = Dictionary<int64, Queue<RaftTrace.Event>>()

    member _.Record(event: RaftTrace.Event) =
        let group = groupOf event.Act

        if not (recent.ContainsKey group) then recent[group] <- Queue()

        recent[group].Enqueue event
        if recent[group].Count > contextEventCount then recent[group].Dequeue() |> ignore
        event

    member _.Before(event: RaftTrace.Event) =
        [ 0L; groupOf event.Act ]
        |> List.distinct
        |> List.collect (fun group ->
            match recent.TryGetValue group with
            | true, events -> List.ofSeq events
            | _ -> [])
        |> List.sortBy _.Time

/// What led to an event, one line each: when nodes began, and what all of them wrote down of its group up to it.
let history (target: RaftTrace.Event) (events: RaftTrace.Event seq) =
    let isRelated (event: RaftTrace.Event) =
        groupOf event.Act = groupOf target.Act
        || (match event.Act with
            | RaftTrace.Began _ -> true
            | _ -> false)

    seq {
        yield! events |> Seq.takeWhile ((<>) target) |> Seq.filter isRelated
        target
    }
    |> Seq.map (fun event -> $"%d{event.Time} node %d{event.Node}: %0A{event.Act}")

/// Fails at the first event that the specification does not have; what was seen, if there is none.
let verify (events: RaftTrace.Event seq) =
    let recent = RecentEvents()

    match RaftTraceCheck.check (Seq.map recent.Record events) with
    | Ok stats -> stats
    | Error mismatch ->
        let lines = recent.Before mismatch.Event |> List.map (fun event -> $"  %d{event.Node}: %A{event.Act}")

        failtestf
            "node %d did what the specification does not allow, %A: %A, after%s%s"
            mismatch.Event.Node
            mismatch.Reason
            mismatch.Event.Act
            Environment.NewLine
            (String.concat Environment.NewLine lines)

let summary (stats: RaftTraceCheck.Stats) =
    $"traces: {stats.Events} events of {stats.Groups} groups, {stats.Elections} elections, {stats.Committed} entries committed, {stats.Crashes} restarts, {stats.Wipes} lost disks; all as the specification has it"

/// Fails at the first state that a follower site shows and its leader site never had, or that is older than one before; how many there were, if there is none.
let verifyFollower (leader: RaftTrace.Event seq) (follower: RaftTrace.Event seq) =
    match FollowerTraceCheck.check leader follower with
    | Ok count -> count
    | Error(event, reason) ->
        failtestf "node %d of the follower site did what the specification does not allow, %A: %A" event.Node reason event.Act

let private endsWithNewline (path: string) =
    use file = OpenFiles.read path

    file.Length > 0L
    && (file.Seek(-1L, SeekOrigin.End) |> ignore
        file.ReadByte() = int '\n')

/// The complete lines of a file. A killed process may leave an incomplete one, whose event had no effect on others.
let private completeLines (path: string) =
    let lines = OpenFiles.lines path
    if endsWithNewline path then lines else lines |> Seq.pairwise |> Seq.map fst

/// All traces of a directory, in the order of time.
let read (directory: string) =
    let lines path = completeLines path |> Seq.map RaftTrace.Line.parse
    Directory.GetFiles(directory, "*.trace") |> List.ofArray |> List.map lines |> RaftTrace.merge
