/// Nodes for tests of installing fetched snapshots.
module Regatta.Tables.Tests.SnapshotInstallFixtures

open System
open System.IO
open System.Threading.Tasks
open Expecto
open Regatta.RaftLog.Log
open Regatta.Tables
open Regatta.Tables.Snapshots
open Regatta.Tables.State
open Regatta.Storage.DataDirectory
open Regatta.Storage.Stores
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.NodeGroups
open Regatta.Tables.Tests.SnapshotFixtures

/// The log that a node has when the snapshot comes: terms of entries 1 to n, and its own term.
type Former = { Terms: int64 list; Term: int64 }

let voteFor = 3L

let withLog (directory: NodeDirectory) (beforeWrite: Action | null) (body: RaftLogStore -> Task<'a>) =
    task {
        use failStop = new FailStop()
        use log = RaftLogStore.Open(directory.LogPath, smallLog, failStop, beforeWrite)
        return! body log
    }

/// A node whose table is at entry 10, with a log, and that has fetched a snapshot.
let prepare (path: string) (serving: ServingNode) (former: Former) =
    task {
        use node = new FetchingNode(path, TimeProvider.System)
        let directory = node.Directory

        if not former.Terms.IsEmpty then
            use environment = environment ()
            use store = TableStore.Open(directory.States(group).PathOf TableStates.First, incarnation, environment)
            fill store (Random 77) 10
            store.Flush()

            do!
                withLog directory null (fun log ->
                    task {
                        let entries = EntryLog(log, group)
                        entries.Open nothingApplied

                        for term in former.Terms do
                            if term > entries.Term then
                                let! _ = entries.SetTermAsync(fun hard -> HardState(term, 0L, hard.SnapshotIndex, hard.SnapshotTerm))

                                ()

                            let record = LogRecord.New(term, false, ReadOnlySpan [| 1uy |])
                            do! entries.ReserveAsync(record.Length, System.Threading.CancellationToken.None)
                            entries.Append(record, null) |> ignore

                        let! _ = entries.SetTermAsync(fun hard -> HardState(former.Term, voteFor, hard.SnapshotIndex, hard.SnapshotTerm))

                        return ()
                    })

        return! node.Fetch(DirectPeer(serving, 2L))
    }

/// The group's state as a node opens it, with its log.
let withState (path: string) (beforeWrite: Action | null) (body: StoredGroupState -> RaftLogStore -> Task<'a>) =
    task {
        use directory = NodeDirectory.Open(path, NodeRole.Leader, 1L, Nullable history)
        use environment = environment ()

        return!
            withLog directory beforeWrite (fun log ->
                task {
                    let hard = log.ReadHardState group
                    let name = if hard.HasValue then Nullable hard.Value.State else Nullable()
                    let spec = GroupSpec(group, "table", incarnation)
                    use state = StoredGroupState.Open(spec, directory, name, environment, ChangelogLimits.Unlimited, (fun () -> false))
                    return! body state log
                })
    }

/// What a node finds at its next start.
[<NoComparison>]
type Found = { Content: Content; First: int64; Last: int64; Term: int64; MayVoteForOther: bool }

let start (path: string) =
    withState path null (fun state log ->
        task {
            let entries = EntryLog(log, group)
            entries.Open state.Store.Applied

            return
                { Content = contentOf state.Directory
                  First = entries.Bounds.First
                  Last = entries.Last
                  Term = entries.Term
                  MayVoteForOther = entries.MayVoteFor 4L }
        })

/// How many states the group's table has on disk.
let statesIn (path: string) = Directory.GetDirectories(Path.Combine(path, "tables", string group)).Length

let install (path: string) (fetched: FetchedSnapshot) (replaced: ReplacedHistory | null) (beforeWrite: Action | null) =
    withState path beforeWrite (fun state log -> task { return SnapshotInstall.Run(state, log, fetched, replaced) })

let repeated count term = List.replicate count term

/// Logs, and the entries that remain after installing a snapshot at index 60, term 3, from a leader in term 5.
let formers =
    [ "short", { Terms = repeated 20 3L; Term = 3L }, (61L, 60L)
      "with the same entry and more", { Terms = repeated 70 3L @ repeated 5 4L; Term = 4L }, (61L, 75L)
      "with another entry in its place", { Terms = repeated 10 3L @ repeated 70 4L; Term = 4L }, (61L, 60L)
      "of a later term", { Terms = repeated 20 3L; Term = 9L }, (61L, 60L)
      "none, as the table", { Terms = []; Term = 0L }, (61L, 60L) ]

let expectInstalled name (serving: ServingNode) (former: Former) (first, last) (found: Found) =
    Expect.equal found.Content (serving.ContentAt 60L) $"{name}: the state"
    Expect.equal (found.First, found.Last) (first, last) $"{name}: the log"
    Expect.equal found.Term (max former.Term 5L) $"{name}: the term"
    Expect.equal found.MayVoteForOther (former.Term < 5L) $"{name}: a vote of an older term is no vote, one of this term stands"
