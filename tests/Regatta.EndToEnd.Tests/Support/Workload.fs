namespace Regatta.EndToEnd.Tests

open System
open System.Collections.Generic
open System.Diagnostics
open System.Threading
open System.Threading.Tasks
open Grpc.Core
open Regatta.Testing.Nodes

/// The size of a workload. Each worker has one call in flight and its own keys.
type WorkloadSize = { Workers: int; KeysPerWorker: int; MaxValueBytes: int }

/// Selects a worker's node, also after refused calls and unknown outcomes.
[<NoEquality; NoComparison>]
type Access =
    {
        /// The client that a worker uses now.
        Client: int -> Client
        /// True: the worker continues, and does not use the keys of a call of unknown outcome any more. False: it stops.
        ContinuesAfterFailure: bool
        /// Completes when the worker can continue, or when it is cancelled.
        FailOver: int -> CancellationToken -> Task
    }

module Access =
    /// One node; a worker stops at the first call that was not acknowledged.
    let singleNode client =
        { Client = fun _ -> client
          ContinuesAfterFailure = false
          FailOver = fun _ _ -> Task.CompletedTask }

/// The acknowledged calls of a running workload. Thread-safe.
type Acknowledgements(revision: int64) =
    let gate = obj ()
    let mutable count = 0
    let mutable highest = revision
    let mutable waiting: (int * TaskCompletionSource) list = []
    let mutable watching: (Client * int64 * TaskCompletionSource<TimeSpan>) list = []

    member _.Count = lock gate (fun () -> count)

    /// The highest revision of a call that has ended, or of the state at the start.
    member _.Highest = lock gate (fun () -> highest)

    member _.Add(client: Client, startedAt: int64, revision: int64) =
        lock gate (fun () ->
            count <- count + 1
            highest <- max highest revision
            let reached, remaining = waiting |> List.partition (fun (threshold, _) -> count >= threshold)
            waiting <- remaining
            reached |> List.iter (fun (_, reached) -> reached.SetResult())

            let satisfied, remaining =
                watching |> List.partition (fun (through, watchedSince, _) -> through = client && startedAt >= watchedSince)

            watching <- remaining

            satisfied
            |> List.iter (fun (_, watchedSince, completion) -> completion.SetResult(Stopwatch.GetElapsedTime watchedSince)))

    /// Completes when so many calls have been acknowledged.
    member _.WaitForCount(threshold: int) : Task =
        lock gate (fun () ->
            if count >= threshold then
                Task.CompletedTask
            else
                let reached = TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)
                waiting <- (threshold, reached) :: waiting
                reached.Task)

    /// How long it takes from now on until a call through this client is acknowledged that begins after now.
    member _.TimeToNextAck(client: Client) : Task<TimeSpan> =
        lock gate (fun () ->
            let completion = TaskCompletionSource<TimeSpan>(TaskCreationOptions.RunContinuationsAsynchronously)
            watching <- (client, Stopwatch.GetTimestamp(), completion) :: watching
            completion.Task)

/// Calls that are under way. `Finished` gives each worker's calls in order, when all workers have stopped: because of `Stop`, or, where the access
/// does not go on, each at its first call that was refused or whose outcome is unknown.
type RunningWorkload(workers: Task<Operation list> array, acknowledged: Acknowledgements, threshold: int, stop: CancellationTokenSource) =
    let finished =
        task {
            let! all = Task.WhenAll workers
            return List.ofArray all
        }

    member _.Acknowledged = acknowledged

    /// Completes when as many calls as asked for have been acknowledged, or when all workers have stopped before that.
    member _.Loaded =
        task {
            let! first = Task.WhenAny(acknowledged.WaitForCount threshold, finished)
            do! first

            if acknowledged.Count < threshold then
                failwith $"the workers stopped after {acknowledged.Count} acknowledged calls instead of {threshold}"
        }

    /// Cancelled by `Stop`.
    member _.Stopping = stop.Token

    /// Every worker ends after the call that it has in flight.
    member _.Stop() = stop.Cancel()

    member _.Finished = finished

/// Writers with values that are never used again. The same seed gives the same choices; how calls interleave is up to the machine.
type Workload(seed: int, size: WorkloadSize) =
    let randoms = Array.init size.Workers (fun worker -> Random(seed + worker))
    let sequences = Array.zeroCreate<int64> size.Workers
    let wrongReads = List<string>()

    // The numbers of the keys that a worker uses now, and the next one that was never used.
    let slots = Array.init size.Workers (fun _ -> Array.init size.KeysPerWorker id)
    let unused = Array.create size.Workers size.KeysPerWorker

    let key worker slot = $"w{worker:d3}/k{slots[worker][slot]:d3}"

    /// The keys of a call with unknown outcome are never written again.
    let abandon worker change =
        let abandoned =
            match change with
            | Write pairs -> pairs |> List.map fst
            | Remove key -> [ key ]

        for slot in 0 .. size.KeysPerWorker - 1 do
            if List.contains (key worker slot) abandoned then
                slots[worker][slot] <- unused[worker]
                unused[worker] <- unused[worker] + 1

    let freshValue worker =
        sequences[worker] <- sequences[worker] + 1L
        let text = $"{worker}/{sequences[worker]}/"
        // Letters that differ between consecutive values, so that mixed halves are detected.
        text.PadRight(text.Length + randoms[worker].Next size.MaxValueBytes, char (int 'a' + int (sequences[worker] % 26L)))

    let choose worker (keys: Set<string>) =
        let random = randoms[worker]
        let first = random.Next size.KeysPerWorker

        match random.Next 10 with
        | 0
        | 1 -> Write [ for offset in 0..2 -> key worker ((first + offset) % size.KeysPerWorker), freshValue worker ]
        | 2 when keys.Contains(key worker first) -> Remove(key worker first)
        | _ -> Write [ key worker first, freshValue worker ]

    let send (client: Client) change =
        match change with
        | Write [ key, value ] -> client.Put(key, value)
        | Write pairs -> client.PutAll pairs
        | Remove key -> client.Delete key

    /// The status codes that mean "no effect" (docs/reference/api-errors.md); after any other one the write may have been applied. A client
    /// that could not reach its node reports UNAVAILABLE as well, without that meaning.
    let outcomeOf (error: RpcException) =
        match error.StatusCode with
        | StatusCode.Unavailable when isNull error.Status.DebugException -> Refused error.Status.Detail
        | StatusCode.ResourceExhausted
        | StatusCode.InvalidArgument
        | StatusCode.NotFound -> Refused error.Status.Detail
        | code -> Unknown $"{code}: {error.Status.Detail}"

    let perform client change =
        task {
            let startedAt = Stopwatch.GetTimestamp()

            let! outcome =
                task {
                    try
                        let! revision = send client change
                        return Acknowledged revision
                    with :? RpcException as error ->
                        return outcomeOf error
                }

            return
                { Change = change
                  StartedAt = startedAt
                  EndedAt = Stopwatch.GetTimestamp()
                  Outcome = outcome }
        }

    /// The worker must read its own writes, since no other worker writes its keys. A read without options shows them at the node that
    /// accepted them, unless that was offline.
    let readBack (access: Access) worker (change: Change) revision =
        task {
            let key, expected =
                match change with
                | Write pairs -> List.head pairs |> fun (key, value) -> key, Some value
                | Remove key -> key, None

            let linearizable = access.ContinuesAfterFailure || randoms[worker].Next 2 = 0
            let! readRevision, stored = (access.Client worker).Get(key, linearizable)

            if readRevision < revision || Option.map _.Value stored <> expected then
                lock wrongReads (fun () ->
                    wrongReads.Add
                        $"{key}, written at revision {revision} as %A{expected}, was read at revision {readRevision} as %A{stored}")
        }

    let work (access: Access) worker (initial: Set<string>) (acknowledged: Acknowledgements) (stop: CancellationToken) =
        task {
            let operations = List<Operation>()
            let mutable keys = initial
            let mutable isRunning = true

            let failed () =
                task {
                    isRunning <- access.ContinuesAfterFailure
                    do! access.FailOver worker stop
                }

            while isRunning && not stop.IsCancellationRequested do
                let client = access.Client worker
                let! operation = perform client (choose worker keys)
                operations.Add operation

                match operation.Outcome with
                | Acknowledged revision ->
                    acknowledged.Add(client, operation.StartedAt, revision)

                    keys <-
                        match operation.Change with
                        | Write pairs -> List.fold (fun keys (key, _) -> Set.add key keys) keys pairs
                        | Remove key -> Set.remove key keys

                    if randoms[worker].Next 8 = 0 then
                        try
                            do! readBack access worker operation.Change revision
                        with :? RpcException ->
                            do! failed ()
                | Refused _ -> do! failed ()
                | Unknown _ ->
                    if access.ContinuesAfterFailure then abandon worker operation.Change

                    do! failed ()

            return List.ofSeq operations
        }

    /// Reads that showed something else than the worker's last acknowledged write.
    member _.WrongReads = lock wrongReads (fun () -> List.ofSeq wrongReads)

    /// Starts all workers on a table in the given state. `Loaded` completes after `threshold` acknowledged calls.
    member _.Start(access: Access, state: TableState, threshold: int) =
        let acknowledged = Acknowledgements state.Revision
        let stop = new CancellationTokenSource()

        let keysOf worker =
            state.Keys
            |> Map.keys
            |> Seq.filter (fun key -> key.StartsWith($"w{worker:d3}/", StringComparison.Ordinal))
            |> Set.ofSeq

        let workers =
            Array.init size.Workers (fun worker ->
                Task.Run<Operation list>(fun () -> work access worker (keysOf worker) acknowledged stop.Token))

        RunningWorkload(workers, acknowledged, threshold, stop)

    member workload.Start(client: Client, state: TableState, threshold: int) = workload.Start(Access.singleNode client, state, threshold)
