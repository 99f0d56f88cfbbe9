namespace Regatta.EndToEnd.Tests

open System
open System.Collections.Generic
open System.Diagnostics
open System.Threading
open System.Threading.Tasks
open Google.Protobuf
open Grpc.Core
open Regatta.Protocol.V1
open Regatta.Protocol.Mvcc
open Regatta.Testing.Nodes

/// A write that clients share: its revision, and a session token that contains it.
type SharedWrite = { Key: string; Count: int; Revision: int64; Token: string }

/// The shared knowledge of all clients. Thread-safe.
type SharedHistory() =
    let gate = obj ()
    let mutable sharedWrites: SharedWrite array = [||]
    let mutable highest = 0L
    let violations = List<string>()
    let mutable reads = 0
    let mutable writes = 0
    let mutable globals = 0
    let mutable bounds = 0
    let mutable unmet = 0
    let acknowledged = List<struct (int64 * int64)>()
    let writtenAt = Dictionary<struct (string * int), int64>()
    let mutable lateCount = 0

    /// The highest revision of a write that was acknowledged before a given time.
    let highestBefore (timestamp: int64) =
        let rec search low high =
            if low = high then
                low
            else
                let middle = (low + high) / 2
                let struct (at, _) = acknowledged[middle]
                if at < timestamp then search (middle + 1) high else search low middle

        match search 0 acknowledged.Count with
        | 0 -> 0L
        | index ->
            let struct (_, revision) = acknowledged[index - 1]
            revision

    /// The highest revision of a write that was acknowledged.
    member _.Highest = lock gate (fun () -> highest)

    member _.RecordWrite(write: SharedWrite) =
        lock gate (fun () ->
            writes <- writes + 1
            highest <- max highest write.Revision
            writtenAt[struct (write.Key, write.Count)] <- write.Revision
            acknowledged.Add(struct (Stopwatch.GetTimestamp(), highest))
            sharedWrites <- Array.append (Array.truncate 20 sharedWrites) [| write |])

    /// Whether a reader that knows of a write to a key may see this value: it must be that write or a later one. A write of unknown outcome
    /// may be applied after later writes of its client, so revisions are compared and not the numbers of writes.
    member _.IsAllowedValue(sharedWrite: SharedWrite, count: int, revision: int64) =
        lock gate (fun () ->
            if count < sharedWrite.Count && revision > sharedWrite.Revision then lateCount <- lateCount + 1

            revision >= sharedWrite.Revision
            && match writtenAt.TryGetValue(struct (sharedWrite.Key, count)) with
               | true, at -> at = revision
               | _ -> revision <> sharedWrite.Revision)

    member _.RecordRead(isGlobal: bool) =
        lock gate (fun () ->
            reads <- reads + 1
            if isGlobal then globals <- globals + 1)

    /// Checks a read's staleness bound: at its start, all writes that were acknowledged earlier than the bound must be in its revision.
    member history.CheckStaleness(reader: string, startedAt: int64, revision: int64, trailers: Metadata) =
        match trailers.GetValue "regatta-staleness-ms" |> Option.ofObj with
        | None -> ()
        | Some stalenessMs ->
            let floor = lock gate (fun () -> highestBefore (startedAt - int64 stalenessMs * Stopwatch.Frequency / 1000L))
            Interlocked.Increment &bounds |> ignore

            if revision < floor then
                history.RecordViolation
                    $"{reader} was shown revision {revision} and told that it was {stalenessMs} ms stale at most, when {floor} had been acknowledged for longer"

    /// A read with a staleness bound was refused.
    member _.RecordUnmetBound() = Interlocked.Increment &unmet |> ignore

    member _.BoundedReadCount = bounds

    member _.PickWrite(random: Random) =
        lock gate (fun () -> if sharedWrites.Length = 0 then None else Some sharedWrites[random.Next sharedWrites.Length])

    member _.RecordViolation(description: string) = lock gate (fun () -> violations.Add description)
    member _.Violations = lock gate (fun () -> List.ofSeq violations)

    member _.Summary =
        lock gate (fun () ->
            $"{writes} writes and {reads - globals} reads of hopping sessions, {globals} global reads, {bounds} bounds on staleness checked, {unmet} that were asked for refused; {lateCount} reads of a write that came behind a later one of its writer, who was not told its fate")

/// Clients that switch between the nodes of all sites. Their guarantees must hold anyway.
module RoamingClients =
    let private table = ByteString.CopyFromUtf8 Launch.table
    let private bytes (text: string) = ByteString.CopyFromUtf8 text
    let private zero = ByteString.CopyFrom 0uy
    let private deadlineAfter (seconds: float) = Nullable(DateTime.UtcNow.AddSeconds seconds)
    let private pause = TimeSpan.FromMilliseconds 5.0

    let private headers (tokens: string list) =
        let all = Metadata()

        for token in tokens do
            all.Add("regatta-session", token)

        all

    let private tokenIn (trailers: Metadata) before = trailers.GetValue "regatta-session" |> Option.ofObj |> Option.defaultValue before

    let private countIn (pair: KeyValue) = int (pair.Value.ToStringUtf8())

    /// A session that writes ascending numbers to its own key, and reads that key and those that others have shared, each time at another
    /// node.
    let runSession (seed: int) (name: string) (kvs: KV.KVClient array) (history: SharedHistory) (stop: CancellationToken) =
        task {
            let random = Random seed
            let mutable token = ""
            let mutable seenRevision = 0L
            let mutable last = { Key = name; Count = 0; Revision = 0L; Token = "" }
            let mutable tried = 0

            let saveToken (trailers: Metadata) = token <- tokenIn trailers token

            let put (kv: KV.KVClient) =
                task {
                    tried <- tried + 1
                    let request = PutRequest(Table = table, Key = bytes name, Value = bytes (string tried))
                    use call = kv.PutAsync(request, headers [ token ], deadlineAfter 5.0)
                    let writeNumber = tried

                    try
                        let! reply = call.ResponseAsync
                        saveToken (call.GetTrailers())
                        let revision = int64 reply.Header.Revision
                        seenRevision <- max seenRevision revision
                        last <- { Key = name; Count = writeNumber; Revision = revision; Token = token }
                        history.RecordWrite last
                    with :? RpcException as e ->
                        saveToken e.Trailers
                }

            let read (kv: KV.KVClient) (sharedWrite: SharedWrite) tokens =
                task {
                    let startedAt = Stopwatch.GetTimestamp()
                    use call = kv.RangeAsync(RangeRequest(Table = table, Key = bytes sharedWrite.Key), headers tokens, deadlineAfter 5.0)

                    try
                        let! reply = call.ResponseAsync
                        saveToken (call.GetTrailers())
                        history.RecordRead false
                        let revision = int64 reply.Header.Revision
                        history.CheckStaleness(name, startedAt, revision, call.GetTrailers())

                        if revision < seenRevision then
                            history.RecordViolation $"{name} has seen revision {seenRevision}, and was shown {revision}"

                        seenRevision <- max seenRevision revision

                        match Seq.tryHead reply.Kvs with
                        | Some pair when history.IsAllowedValue(sharedWrite, countIn pair, int64 pair.ModRevision) -> ()
                        | actual ->
                            history.RecordViolation
                                $"{name} read {actual} at revision {revision}, and knows that {sharedWrite.Key} was written as {sharedWrite.Count} at revision {sharedWrite.Revision}"
                    with :? RpcException as e ->
                        saveToken e.Trailers
                        if e.StatusCode = StatusCode.FailedPrecondition then history.RecordViolation $"{name}: {e.Status}"
                }

            while not stop.IsCancellationRequested do
                let kv = kvs[random.Next kvs.Length]

                match random.Next 10 with
                | roll when roll < 4 -> do! put kv
                | roll when roll < 8 && last.Count > 0 -> do! read kv last [ token ]
                | _ ->
                    match history.PickWrite random with
                    | Some sharedWrite -> do! read kv sharedWrite [ token; sharedWrite.Token ]
                    | None -> ()

                do! Task.Delay(pause, TimeProvider.System)
        }

    /// GLOBAL reads: each must contain all writes that were acknowledged before its start.
    let globals (seed: int) (kvs: KV.KVClient array) (history: SharedHistory) (stop: CancellationToken) =
        task {
            let random = Random seed

            while not stop.IsCancellationRequested do
                let floor = history.Highest
                let startedAt = Stopwatch.GetTimestamp()
                let request = RangeRequest(Table = table, Key = bytes "nobody's", Consistency = Consistency.Global)

                try
                    use call = kvs[random.Next kvs.Length].RangeAsync(request, deadline = deadlineAfter 5.0)
                    let! reply = call.ResponseAsync
                    history.RecordRead true
                    history.CheckStaleness("a global read", startedAt, int64 reply.Header.Revision, call.GetTrailers())

                    if int64 reply.Header.Revision < floor then
                        history.RecordViolation $"a global read showed revision {reply.Header.Revision} after {floor} was acknowledged"
                with :? RpcException ->
                    ()

                do! Task.Delay(pause, TimeProvider.System)
        }

    /// LOCAL reads, with and without a staleness bound.
    let runBoundedReads (seed: int) (kvs: KV.KVClient array) (history: SharedHistory) (stop: CancellationToken) =
        task {
            let random = Random seed

            while not stop.IsCancellationRequested do
                let floor = history.Highest
                let startedAt = Stopwatch.GetTimestamp()
                let maxStalenessMs = if random.Next 2 = 0 then 0UL else uint64 (random.Next(1, 1000))
                let request = RangeRequest(Table = table, Key = bytes "nobody's", MaxStalenessMs = maxStalenessMs)

                try
                    use call = kvs[random.Next kvs.Length].RangeAsync(request, deadline = deadlineAfter 2.0)
                    let! reply = call.ResponseAsync
                    let revision = int64 reply.Header.Revision
                    history.CheckStaleness("a local read", startedAt, revision, call.GetTrailers())

                    match call.GetTrailers().GetValue "regatta-staleness-ms" |> Option.ofObj with
                    | Some stalenessMs when maxStalenessMs > 0UL && uint64 stalenessMs > maxStalenessMs && revision < floor ->
                        history.RecordViolation
                            $"a read that asked for at most {maxStalenessMs} ms was told {stalenessMs}, and shown revision {revision} when {floor} had been acknowledged before it began"
                    | None when maxStalenessMs > 0UL ->
                        history.RecordViolation $"a read that asked for at most {maxStalenessMs} ms was told of no bound"
                    | _ -> ()
                with :? RpcException ->
                    if maxStalenessMs > 0UL then history.RecordUnmetBound()

                do! Task.Delay(pause, TimeProvider.System)
        }

    /// A short text of an event.
    type Event = int64 * string * string

    let private event (change: WatchEvent) : Event =
        change.Kv.ModRevision, change.Kv.Key.ToStringUtf8(), $"{change.Type} {change.Kv.Value.ToStringUtf8()} {change.Kv.Version}"

    /// Watches the whole table from its first revision to the given one, and switches between the nodes. Returns all events and the number
    /// of used nodes.
    let watch (seed: int) (kvs: KV.KVClient array) (last: Task<int64>) =
        task {
            let random = Random seed
            let events = List<Event>()
            let position = WatchCursor()
            let mutable hops = 0
            let isDone () = last.IsCompletedSuccessfully && position.NextRevision > last.Result

            let note (message: WatchResponse) =
                events.AddRange(message.Events |> Seq.map event)
                position.Advance message

            while not (isDone ()) do
                hops <- hops + 1
                use cancellation = new CancellationTokenSource(TimeSpan.FromMilliseconds(float (random.Next(20, 2000))))
                use call = kvs[random.Next kvs.Length].Watch(cancellationToken = cancellation.Token)

                try
                    do! call.RequestStream.WriteAsync(WatchRequest(Create = position.ToRequest Launch.table))
                    let mutable isOpen = true

                    while isOpen && not (isDone ()) do
                        let! hasNext = call.ResponseStream.MoveNext CancellationToken.None
                        isOpen <- hasNext && isNull call.ResponseStream.Current.End
                        if isOpen then note call.ResponseStream.Current
                with
                | :? RpcException
                | :? IO.IOException
                | :? Net.Http.HttpRequestException
                | :? InvalidOperationException ->
                    // The watcher switches to another node, or the connection broke.
                    ()

            // A write of unknown outcome may be applied after the last one.
            return events |> Seq.filter (fun (revision, _, _) -> revision <= last.Result) |> List.ofSeq, hops
        }
