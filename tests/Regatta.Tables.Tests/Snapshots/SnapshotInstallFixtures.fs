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
type PriorLog = { Terms: int64 list; Term: int64 }

let voteFor = 3L

let withLog (directory: NodeDirectory) (beforeWrite: Action | null) (body: RaftLogStore -> Task<'a>) =
    task {
        use failStop = new FailStop()
        use log = RaftLogStore.Open(directory.LogPath, smallLog, failStop, beforeWrite)
        return! body log
    }

/// A node whose table is at entry 10, with a log, and that has fetched a snapshot.
let prepare (path: string) (sourceNode: SourceNode) (priorLog: PriorLog) =
    task {
        use node = new FetchingNode(path, TimeProvider.System)
        let directory = node.Directory

        if not priorLog.Terms.IsEmpty then
            use environment = environment ()
            use store = TableStore.Open(directory.GetTableCopies(group).PathOf TableCopyStore.InitialCopyId, incarnation, environment)
            fill store (Random 77) 10
            store.Flush()

            do!
                withLog directory null (fun log ->
                    task {
                        let entries = EntryLog(log, group)
                        entries.Open nothingApplied

                        for term in priorLog.Terms do
                            if term > entries.Term then
                                let! _ =
                                    entries.SetTermAsync(fun hardState ->
                                        HardState(term, 0L, hardState.SnapshotIndex, hardState.SnapshotTerm))

                                ()

                            let record = LogRecord.Create(term, false, ReadOnlySpan [| 1uy |])
                            do! entries.ReserveUnsyncedBytesAsync(record.Length, System.Threading.CancellationToken.None)
                            entries.Append(record, null) |> ignore

                        let! _ =
                            entries.SetTermAsync(fun hardState ->
                                HardState(priorLog.Term, voteFor, hardState.SnapshotIndex, hardState.SnapshotTerm))

                        return ()
                    })

        return! node.Fetch(DirectPeer(sourceNode, 2L))
    }

/// The group's state as a node opens it, with its log.
let withState (path: string) (beforeWrite: Action | null) (body: RocksGroupStorage -> RaftLogStore -> Task<'a>) =
    task {
        use directory = NodeDirectory.Open(path, NodeRole.Leader, 1L, Nullable history)
        use environment = environment ()

        return!
            withLog directory beforeWrite (fun log ->
                task {
                    let hardState = log.ReadHardState group
                    let name = if hardState.HasValue then Nullable hardState.Value.TableCopyId else Nullable()
                    let spec = GroupSpec(group, "table", incarnation)
                    use state = RocksGroupStorage.Open(spec, directory, name, environment, ChangelogLimits.Unlimited, (fun () -> false))
                    return! body state log
                })
    }

/// What a node finds at its next start.
[<NoComparison>]
type RecoveredState = { Content: TableContent; First: int64; Last: int64; Term: int64; MayVoteForOther: bool }

let start (path: string) =
    withState path null (fun state log ->
        task {
            let entries = EntryLog(log, group)
            entries.Open state.Store.Applied

            return
                { Content = contentOf state.Directory
                  First = entries.Bounds.FirstIndex
                  Last = entries.LastIndex
                  Term = entries.Term
                  MayVoteForOther = entries.CanVoteFor 4L }
        })

/// How many states the group's table has on disk.
let countStates (path: string) = Directory.GetDirectories(Path.Combine(path, "tables", string group)).Length

let install (path: string) (fetched: FetchedSnapshot) (replaced: ReplacedHistory | null) (beforeWrite: Action | null) =
    withState path beforeWrite (fun state log -> task { return SnapshotInstall.Run(state, log, fetched, replaced) })

let repeated count term = List.replicate count term

/// Logs, and the entries that remain after installing a snapshot at index 60, term 3, from a leader in term 5.
let priorLogs =
    [ "short", { Terms = repeated 20 3L; Term = 3L }, (61L, 60L)
      "with the same entry and more", { Terms = repeated 70 3L @ repeated 5 4L; Term = 4L }, (61L, 75L)
      "with another entry in its place", { Terms = repeated 10 3L @ repeated 70 4L; Term = 4L }, (61L, 60L)
      "of a later term", { Terms = repeated 20 3L; Term = 9L }, (61L, 60L)
      "none, as the table", { Terms = []; Term = 0L }, (61L, 60L) ]

let expectInstalled name (sourceNode: SourceNode) (priorLog: PriorLog) (first, last) (found: RecoveredState) =
    Expect.equal found.Content (sourceNode.ContentAt 60L) $"{name}: the state"
    Expect.equal (found.First, found.Last) (first, last) $"{name}: the log"
    Expect.equal found.Term (max priorLog.Term 5L) $"{name}: the term"
    Expect.equal found.MayVoteForOther (priorLog.Term < 5L) $"{name}: a vote of an older term is no vote, one of this term stands"
