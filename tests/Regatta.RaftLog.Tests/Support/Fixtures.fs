module Regatta.RaftLog.Tests.Fixtures

open System
open System.IO
open System.Threading
open System.Threading.Tasks
open DotNext.IO
open DotNext.IO.Log
open DotNext.Net.Cluster
open DotNext.Net.Cluster.Consensus.Raft
open Regatta.Core
open Regatta.RaftLog.Engines
open Regatta.RaftLog.Log
open Regatta.Raft.DotNext

/// One closed period of the gate: it holds the group commits that arrive in it.
type private GatePeriod(isOpen: bool) =
    let opened = new ManualResetEventSlim(isOpen)
    let reached = TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)
    member _.Reached = reached.Task
    member _.IsOpen = opened.IsSet
    member _.Open() = opened.Set()

    member _.Pass() =
        reached.TrySetResult() |> ignore
        opened.Wait()

/// A write gate between the log's writer and the disk: it can block, fail and count group commits.
type WriteGate() =
    let mutable period = GatePeriod true
    let mutable failure: exn option = None
    let mutable groupCommits = 0

    /// Group commits that were written or are being written.
    member _.GroupCommits = Volatile.Read &groupCommits

    /// Blocks later group commits before they are written; one that has already passed is written.
    member _.Close() = if period.IsOpen then Volatile.Write(&period, GatePeriod false)

    /// Completes when a group commit waits at the closed gate.
    member _.Reached = period.Reached

    member _.Open() = period.Open()

    /// The next group commit, or the one at the closed gate, fails and is not written.
    member _.Fail(cause: exn) =
        failure <- Some cause
        period.Open()

    /// Opens the gate at the end of a test: a test that fails must not wait for a writer that it holds.
    member gate.OpenAtEnd() =
        { new IDisposable with
            member _.Dispose() = gate.Open() }

    member _.Pass() =
        (Volatile.Read &period).Pass()
        Interlocked.Increment &groupCommits |> ignore

        match failure with
        | Some cause -> raise cause
        | None -> ()

let smallLog = RaftLogOptions(WriteBufferBytes = (4L <<< 20), BlockCacheBytes = (1L <<< 20))

let openStoreTraced
    (trace: RaftEventTrace | null)
    (options: RaftLogOptions)
    (directory: string)
    (failStop: FailStop)
    (gate: WriteGate option)
    =
    let pass: Action | null =
        match gate with
        | Some gate -> Action gate.Pass
        | None -> null

    RaftLogStore.Open(directory, options, failStop, pass, trace)

let openStoreWith options directory failStop gate = openStoreTraced null options directory failStop gate

let openStore directory failStop gate = openStoreWith smallLog directory failStop gate

let enqueue (store: RaftLogStore) (ops: LogOp list) = store.Enqueue(ReadOnlySpan(List.toArray ops))

let sealedRecord group index term (payload: byte array) =
    let record = LogRecord.Create(term, false, ReadOnlySpan payload)
    LogRecord.WriteChecksum(Span record, group, index)
    record

let nothingApplied = AppliedState()

let appliedAt index term = AppliedState(index, term, 0L, Incarnation(), ChainHash())

/// An entry as a leader sends it, or as the protocol appends it.
type Entry(term: int64, payload: byte array, snapshot: bool) =
    new(term, payload) = Entry(term, payload, false)

    interface IRaftLogEntry with
        member _.Term = term

    // F# 11.0.100 silently ignores a member that overrides a base interface's default, unless it is listed under that interface.
    interface ILogEntry with
        member _.IsSnapshot = snapshot

    interface IDataTransferObject with
        member _.IsReusable = true
        member _.Length = Nullable(int64 payload.Length)

        member _.TryGetMemory(memory: byref<ReadOnlyMemory<byte>>) =
            memory <- ReadOnlyMemory payload
            true

        member _.WriteToAsync(writer, token) = writer.Invoke(ReadOnlyMemory payload, token)

/// What a reader of the log was given.
type CollectedEntries = { Snapshot: int64 option; Terms: int64 list; Payloads: byte array list }

/// Hands out everything that a read passes on.
/// <param name="termsOnly">As DotNext asks for a term.</param>
type EntryCollector(termsOnly: bool) =
    interface ILogEntryConsumer<IRaftLogEntry, CollectedEntries> with
        member _.LogEntryMetadataOnly = termsOnly

        member _.ReadAsync<'entry, 'list when 'entry :> IRaftLogEntry and 'list :> System.Collections.Generic.IReadOnlyList<'entry>>
            (entries: 'list, snapshotIndex: Nullable<int64>, _: CancellationToken)
            =
            let payload (entry: 'entry) =
                let mutable memory = ReadOnlyMemory<byte>()

                if not (entry.TryGetMemory &memory) then failwith "an entry of the log has no memory"

                memory.ToArray()

            ValueTask<CollectedEntries>(
                { Snapshot = Option.ofNullable snapshotIndex
                  Terms = [ for entry in entries -> entry.Term ]
                  Payloads = [ for entry in entries -> payload entry ] }
            )

/// Waiters that remember what they were told.
type RecordingWaiters() =
    let notifications = System.Collections.Concurrent.ConcurrentQueue<string>()
    member _.Notifications = List.ofSeq notifications

    interface IProposalWaiters with
        member _.SetResultAt(_, _) = ()
        member _.OnCommitted() = notifications.Enqueue "committed"
        member _.OnApplied() = notifications.Enqueue "applied"
        member _.OnOutcomeUnknown _ = notifications.Enqueue "lost"
        member _.Fail(_, _) = notifications.Enqueue "failed"
        member _.AllowNextEntry() = ()
        member _.Completion = Task.CompletedTask

let memberId (number: int) = GroupMemberProxy.ToMemberId(int64 number)

/// One group's log with everything around it that it needs, on a store of its own.
type GroupFixture(directory: string, gate: WriteGate option, options: RaftLogOptions, applied: AppliedState) =
    let failStop = new FailStop()
    let store = openStoreWith options (Path.Combine(directory, "log")) failStop gate
    let entries = EntryLog(store, 7L)
    let progress = AppliedProgress(applied.Index, applied.Revision)
    let mutable flushed = applied.Index

    do
        try
            entries.Open applied
        with _ ->
            store.Dispose()
            failStop.Dispose()
            reraise ()

    let log = new DotNextLogAdapter(Path.Combine(directory, "shell"), entries, progress, (fun () -> flushed))

    let persistentState = log :> IPersistentState
    new(directory, gate) = new GroupFixture(directory, gate, smallLog, nothingApplied)
    new(directory) = new GroupFixture(directory, None)
    member _.Store = store
    member _.Entries = entries
    member _.Progress = progress
    member _.FailStop = failStop
    member _.PersistentState = persistentState

    member _.Flushed
        with get () = flushed
        and set value = flushed <- value

    member _.AppendAsLeader(term, payload: byte array) = persistentState.AppendAsync(Entry(term, payload), CancellationToken.None).AsTask()

    member _.AppendFromLeader(start: int64, items: (int64 * byte array) list) =
        let producer = new LogEntryProducer<Entry>([| for term, payload in items -> Entry(term, payload) |])
        persistentState.AppendAsync(producer :> ILogEntryProducer<Entry>, start, true, CancellationToken.None).AsTask()

    member _.InstallSnapshot(index: int64, term) =
        persistentState.AppendAsync(Entry(term, [||], true), index, CancellationToken.None).AsTask()

    member _.UpdateTerm(term: int64) = persistentState.UpdateTermAsync(term, true, CancellationToken.None).AsTask()

    member _.MayVoteFor(number: int) =
        let candidate = memberId number
        persistentState.IsVotedFor &candidate

    member _.Commit(index: int64) = persistentState.CommitAsync(index, CancellationToken.None).AsTask()

    member _.Read(first: int64, last: int64, ?termsOnly: bool) =
        let reader = EntryCollector(defaultArg termsOnly false) :> ILogEntryConsumer<IRaftLogEntry, CollectedEntries>
        (persistentState :> IAuditTrail<IRaftLogEntry>).ReadAsync(reader, first, last, CancellationToken.None).AsTask()

    interface IAsyncDisposable with
        member _.DisposeAsync() =
            ValueTask(
                task {
                    gate |> Option.iter _.Open()
                    do! log.DisposeAsync()
                    store.Dispose()
                    failStop.Dispose()
                }
                :> Task
            )
