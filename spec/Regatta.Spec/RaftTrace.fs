/// The traces that nodes write of their groups (src/Regatta.RaftLog/Tracing): the events, and the format of the lines.
module Regatta.Spec.RaftTrace

open System
open System.Collections.Generic

/// A write to a node's log database; all writes are ordered.
type Step =
    | Put of index: int64 * term: int64 * sum: uint64
    | Delete of first: int64 * last: int64
    /// Vote 0: none. Entries up to the snapshot index were deleted.
    | Hard of term: int64 * vote: int64 * snapshot: int64 * snapshotTerm: int64

/// Index and term of a log's last entry.
[<Struct>]
type LogPosition = { Index: int64; Term: int64 }

/// A group's part of a log database.
type LogState = { Term: int64; Vote: int64; Snapshot: LogPosition; Log: LogPosition }

/// A table at a revision, with its chain hash.
[<Struct>]
type RevisionHash = { Revision: int64; Chain: string }

type Act =
    /// `Crash`, or `Wipe` if the disk is empty; for the first start of a node neither. `groupCommits`: the number of group commits on disk.
    | Began of members: int64 * groupCommits: int64
    /// The state of a group when it was opened.
    | Opened of group: int64 * LogState * commit: int64
    /// `Campaign`, `Vote`, `UpdateTerm`, `Propose`, `Receive`, `Install` or `Rejoin`, identified by the written records.
    | Wrote of group: int64 * Step list
    /// A group commit contains all writes before this,
    | Taken of groupCommit: int64
    /// and that is `Sync`.
    | Synced of groupCommit: int64
    /// `BecomeLeader`.
    | Won of group: int64 * term: int64
    /// `Acknowledge`: sent by the member,
    | Matched of group: int64 * term: int64 * index: int64
    /// and received by the leader.
    | Counted of group: int64 * term: int64 * by: int64 * index: int64
    /// `Commit` on the leader of the entry's term; otherwise a part of `Receive` or `Install`.
    | Committed of group: int64 * index: int64
    /// The table's current state, and the known states since the last event.
    | Applied of group: int64 * index: int64 * now: RevisionHash * passed: RevisionHash list

/// Time in nanoseconds of a clock that all nodes share. The lines of one run of a node are numbered from 1.
type Event = { Time: int64; Node: int64; Number: int64; Act: Act }

/// Parses the lines of a trace.
module Line =
    let private number (text: string) = Int64.Parse(text, Globalization.CultureInfo.InvariantCulture)

    let rec private steps words =
        match words with
        | [] -> []
        | "put" :: index :: term :: sum :: rest ->
            Put(number index, number term, UInt64.Parse(sum, Globalization.CultureInfo.InvariantCulture)) :: steps rest
        | "delete" :: first :: last :: rest -> Delete(number first, number last) :: steps rest
        | "hard" :: term :: vote :: snapshot :: snapshotTerm :: rest ->
            Hard(number term, number vote, number snapshot, number snapshotTerm) :: steps rest
        | other -> raise (FormatException $"no step of a log: {other}")

    let rec private hashes words =
        match words with
        | [] -> []
        | revision :: chain :: rest -> { Revision = number revision; Chain = chain } :: hashes rest
        | other -> raise (FormatException $"no revision and chain hash: {other}")

    let private act kind words =
        match kind, words with
        | "wrote", group :: written -> Wrote(number group, steps written)
        | "applied", group :: index :: revision :: chain :: passed ->
            Applied(number group, number index, { Revision = number revision; Chain = chain }, hashes passed)
        | _ ->
            match kind, List.map number words with
            | "began", [ members; groupCommits ] -> Began(members, groupCommits)
            | "opened", [ group; term; vote; snapshot; snapshotTerm; last; lastTerm; commit ] ->
                let snapshot, log = { Index = snapshot; Term = snapshotTerm }, { Index = last; Term = lastTerm }
                Opened(group, { Term = term; Vote = vote; Snapshot = snapshot; Log = log }, commit)
            | "taken", [ groupCommit ] -> Taken groupCommit
            | "synced", [ groupCommit ] -> Synced groupCommit
            | "won", [ group; term ] -> Won(group, term)
            | "matched", [ group; term; index ] -> Matched(group, term, index)
            | "counted", [ group; term; by; index ] -> Counted(group, term, by, index)
            | "committed", [ group; index ] -> Committed(group, index)
            | _ -> raise (FormatException $"no event of a trace: {kind}")

    /// Fails with a message if the line is invalid.
    let parse (line: string) =
        try
            match List.ofArray (line.Split ' ') with
            | time :: node :: sequence :: kind :: words ->
                { Time = number time; Node = number node; Number = number sequence; Act = act kind words }
            | _ -> raise (FormatException "it is too short")
        with
        | :? FormatException
        | :? OverflowException as e -> failwith $"This is no line of a trace: {line}: {e.Message}"

/// Merges the traces of several runs by time.
let merge (runs: Event seq list) =
    seq {
        let queue = PriorityQueue<IEnumerator<Event>, int64>()
        let advance (run: IEnumerator<Event>) = if run.MoveNext() then queue.Enqueue(run, run.Current.Time) else run.Dispose()

        for run in runs do
            advance (run.GetEnumerator())

        while queue.Count > 0 do
            let run = queue.Dequeue()
            run.Current
            advance run
    }
