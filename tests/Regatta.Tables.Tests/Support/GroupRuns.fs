/// A group with an in-memory table, over several runs on one disk.
module Regatta.Tables.Tests.GroupRuns

open System
open System.IO
open System.Threading.Tasks
open Microsoft.Extensions.Logging.Abstractions
open Regatta.Core
open Regatta.RaftLog.Engines
open Regatta.RaftLog.Log
open Regatta.Tables
open Regatta.Tables.Disks
open Regatta.Tables.Groups
open Regatta.Tables.State
open Regatta.Testing.Tables
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures

let incarnation = Incarnation(Guid.Parse "6c1f7a52-39a5-4b7e-9d5c-0d2b8d3f9a11", 3L)

let storeOf state =
    let store = MemoryTableStore incarnation
    store.State <- state
    store

let appliedOf state = (storeOf state :> ITableStore).Applied

/// A table in memory whose disk is a copy of it: a crash goes back to the copy.
type Disk() =
    let mutable state = (MemoryTableStore incarnation).State
    member val FlushCount = 0 with get, set

    member _.State
        with get () = state
        and set value = state <- value

/// A store that can be made to fail its next write.
type private FailingStore(inner: MemoryTableStore, failure: unit -> exn option, written: AppliedState -> unit) =
    let store = inner :> ITableStore

    interface ITableStore with
        member _.Applied = store.Applied
        member _.LatestView = store.LatestView
        member _.CountLeases() = store.CountLeases()
        member _.CountLeaseKeys id = store.CountLeaseKeys id
        member _.IsAttached(id, key) = store.IsAttached(id, key)
        member _.NewBatch() = store.NewBatch()
        member _.SaveValuesBeforeRevision = store.SaveValuesBeforeRevision

        member _.Write(batch, next) =
            match failure () with
            | Some cause -> raise cause
            | None ->
                store.Write(batch, &next)
                written next

    interface ITableReader with
        member _.Revision = store.Revision
        member _.Epoch = store.Epoch
        member _.Get(key, withValue) = store.Get(key, withValue)
        member _.OpenView() = store.OpenView()
        member _.ReadLease id = store.ReadLease id
        member _.ReadLeases withKeys = store.ReadLeases withKeys
        member _.ReadLeaseKeys id = store.ReadLeaseKeys id
        member _.ReadChainHash revision = store.ReadChainHash revision
        member _.OpenChanges(from, parts) = store.OpenChanges(from, parts)
        member _.RevisionTimes = store.RevisionTimes

type MemoryState(disk: Disk) =
    let store = MemoryTableStore incarnation
    do store.State <- disk.State
    member val WriteFailure: exn option = None with get, set
    member val Error: string | null = null with get, set
    member val ManyDeletions = false with get, set

    /// Completes after the last reader.
    member val Closed = Task.CompletedTask with get, set

    /// Told of each write that was applied, before readers are.
    member val OnWritten: AppliedState -> unit = ignore with get, set

    member _.Rows = store

    interface IGroupStorage with
        member this.Store = FailingStore(store, (fun () -> this.WriteFailure), (fun state -> this.OnWritten state)) :> ITableStore
        member _.Flushed = appliedOf disk.State
        member _.EstimatedBytes = 0L
        member _.OldestRevision = 0L
        member this.HasManyDeletions = this.ManyDeletions
        member this.BackgroundError = this.Error

        member _.Flush() =
            disk.FlushCount <- disk.FlushCount + 1
            disk.State <- store.State

        member _.CompactAndCheckPending() = false
        member _.RecordSkippedBatch(_, _) = ()
        member _.TryInstallSnapshot(_, _, _, _) = false
        member this.Closed = this.Closed
        member _.Dispose() = ()

/// One run of a node with one group: from the given disk until it is stopped or crashes.
type GroupRun(directory: string, disk: Disk, options: GroupOptions, time: TimeProvider, gate: WriteGate) =
    let failStop = new FailStop()

    let log = openStore (Path.Combine(directory, "log")) failStop (Some gate)
    let mutable freeBytes = Int64.MaxValue
    let diskSpace = DiskSpaceMonitor(1000L, (fun () -> freeBytes))

    let context =
        GroupContext(
            1L,
            SiteMembers.SingleNode 1L,
            log,
            Path.Combine(directory, "scratch"),
            failStop,
            diskSpace,
            options,
            NullLoggerFactory.Instance,
            time
        )

    let state = new MemoryState(disk)
    let mutable group: TableGroup | null = null

    new(directory, disk) = new GroupRun(directory, disk, GroupOptions(), TimeProvider.System, WriteGate())
    member _.Gate = gate
    member _.FailStop = failStop
    member _.State = state
    member _.Log = log

    member _.FreeBytes
        with set value =
            freeBytes <- value
            diskSpace.RefreshLevel() |> ignore

    member _.Group = nonNull group

    member _.Start() =
        task {
            let! started = awaitResult (TableGroup.StartAsync(GroupSpec(7L, "table", incarnation), context, state, false))
            group <- started
            // What the host does when the node must stop.
            failStop.FailureToken.Register(fun () -> started.Abort(string failStop.Cause)) |> ignore
            return started
        }

    interface IAsyncDisposable with
        member _.DisposeAsync() =
            ValueTask(
                task {
                    gate.Open()

                    match group with
                    | null -> ()
                    | started -> do! await (started.DisposeAsync().AsTask())

                    log.Dispose()
                    failStop.Dispose()
                }
                :> Task
            )
