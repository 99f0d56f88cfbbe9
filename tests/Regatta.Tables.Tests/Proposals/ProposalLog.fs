/// A fake log for the batcher: it receives entries, and the test completes them.
module Regatta.Tables.Tests.ProposalLog

open System
open System.Collections.Concurrent
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Core
open Regatta.Core.Codecs
open Regatta.RaftLog.Engines
open Regatta.RaftLog.Log
open Regatta.Tables
open Regatta.Tables.Proposals
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures

/// An entry as the log would get it.
[<NoComparison; NoEquality>]
type PendingEntry = { Payload: byte array; Waiters: IProposalWaiters; Ended: TaskCompletionSource }

/// Keeps proposed entries until the test completes them.
type FakeLog(options: GroupOptions, time: TimeProvider, admission: LogAdmission) =
    let proposals = new BlockingCollection<PendingEntry>()
    let mutable refusal = Nullable<ProposalOutcome>()

    let propose (payload: ReadOnlyMemory<byte>) (waiters: IProposalWaiters) =
        let proposed =
            { Payload = payload.ToArray()
              Waiters = waiters
              Ended = TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously) }

        proposals.Add proposed
        proposed.Ended.Task

    let batcher =
        ProposalBatcher(
            options,
            time,
            admission,
            (fun () -> 0L),
            (fun payload batch -> propose payload batch),
            (fun _ -> refusal),
            ignore,
            (fun work -> ThreadPool.UnsafeQueueUserWorkItem(work, false) |> ignore)
        )

    new(options, time) = FakeLog(options, time, LogAdmission time)
    new(options) = FakeLog(options, TimeProvider.System)
    member _.Batcher = batcher

    member _.Refusal
        with get () = refusal
        and set value = refusal <- value

    /// The next entry that the batcher hands over.
    member _.Next() =
        let mutable proposed = Unchecked.defaultof<PendingEntry>

        if proposals.TryTake(&proposed, testTimeout) then proposed else failtest "no entry was proposed"

    member _.Count = proposals.Count

    member _.Propose(command: TableCommand, token: CancellationToken) = batcher.ProposeAsync(command, token).AsTask()
    member log.Propose(command: TableCommand) = log.Propose(command, CancellationToken.None)

let put (number: int) (size: int) =
    PutCommand(ReadOnlyMemory(BitConverter.GetBytes number), ReadOnlyMemory(Array.create size (byte number)), false) :> TableCommand

/// The numbers of the puts in an entry, in their order.
let numbers (proposed: PendingEntry) =
    let mutable reader = EntryReader(ReadOnlyMemory proposed.Payload)
    let mutable command: TableCommand | null = null
    let found = ResizeArray()

    while reader.TryRead &command do
        match command with
        | :? PutCommand as put -> found.Add(BitConverter.ToInt32 put.Key.Span)
        | other -> failtestf "%O is no put" other

    List.ofSeq found

let apply (proposed: PendingEntry) (firstRevision: int) =
    let count = (numbers proposed).Length

    for position in 0 .. count - 1 do
        proposed.Waiters.SetResultAt(position, PutResult(int64 (firstRevision + position), null))

    proposed.Waiters.OnCommitted()
    proposed.Waiters.OnApplied()
    proposed.Ended.SetResult()

let outcome (task: Task<ProposalOutcome>) = awaitResult task

let options = GroupOptions()
