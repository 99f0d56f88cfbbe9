namespace Regatta.Chaos

open System
open System.Collections.Generic
open Regatta.Spec

/// A call as observed by its client, with further data.
type RecordedCall =
    {
        Observation: Observation
        /// The workload of the call.
        Kind: string
        Client: string
        NodeId: NodeId
        /// True if it belongs to a session: that of the client's number.
        InSession: bool
        /// The staleness bound of the answer, in microseconds.
        Staleness: int64 option
        /// The requested staleness bound, in microseconds.
        StalenessLimit: int64 option
        /// The greatest revision that a shared token is known to contain, also for other sessions.
        SessionRevision: Revision
        /// The reason for a missing answer.
        Failure: string
    }

/// What the holder of a lease may rely on: the key with this value stays until then, unless the holder releases it before.
type LeasePromise = { Value: Value; Until: int64; Released: int64 }

/// The calls of one kind that ended in one second.
type private Bucket() =
    member val Answered = 0 with get, set
    member val Refused = 0 with get, set
    member val Unknown = 0 with get, set
    /// Latencies of the answered calls, in milliseconds.
    member val Latencies = List<float>()

/// Records all calls until their table was checked; after that it only has their numbers and a sample for the report. Thread-safe.
type Recorder(clock: RunClock) =
    static let maxSamples = 20_000
    let gate = obj ()
    let mutable calls = List<RecordedCall>()
    let buckets = SortedDictionary<struct (int * string), Bucket>()
    let summarized = List<Regatta.Chaos.Report.RateSample>()
    let samples = List<RecordedCall>()
    let rng = Random 1
    let promises = Dictionary<Value, LeasePromise>()
    let answersByNode = Dictionary<NodeId, int64>()
    let mutable total = 0L

    let count (call: RecordedCall) =
        let key = struct (int (call.Observation.Ended / 1_000_000L), call.Kind)

        let bucket =
            match buckets.TryGetValue key with
            | true, existing -> existing
            | _ ->
                let fresh = Bucket()
                buckets[key] <- fresh
                fresh

        match call.Observation.Outcome with
        | Outcome.Answered _ ->
            bucket.Answered <- bucket.Answered + 1
            answersByNode[call.NodeId] <- answersByNode.GetValueOrDefault(call.NodeId, 0L) + 1L
            bucket.Latencies.Add(float (call.Observation.Ended - call.Observation.Began) / 1000.0)
        | Outcome.Refused -> bucket.Refused <- bucket.Refused + 1
        | Outcome.Unknown -> bucket.Unknown <- bucket.Unknown + 1

    /// Reservoir sampling: every call has the same probability.
    let sample call =
        if samples.Count < maxSamples then
            samples.Add call
        else
            let i = rng.NextInt64 total
            if i < int64 maxSamples then samples[int i] <- call

    let percentile (sorted: float array) quantile =
        if sorted.Length = 0 then 0.0 else sorted[min (sorted.Length - 1) (int (float sorted.Length * quantile))]

    let summarize (KeyValue(struct (second, kind), bucket: Bucket)) : Regatta.Chaos.Report.RateSample =
        let sorted = bucket.Latencies |> Seq.sort |> Array.ofSeq

        { At = second
          Kind = kind
          Answered = bucket.Answered
          Refused = bucket.Refused
          Unknown = bucket.Unknown
          P50 = percentile sorted 0.5
          P99 = percentile sorted 0.99
          Max = percentile sorted 1.0 }

    let rates () = [ yield! summarized; yield! Seq.map summarize buckets ]

    /// Drops the latencies of past seconds, so that the memory of a long run does not grow with its calls.
    let summarizePast () =
        let now = int clock.Seconds

        for pair in buckets |> Seq.takeWhile (fun (KeyValue(struct (second, _), _)) -> second < now) |> List.ofSeq do
            summarized.Add(summarize pair)
            buckets.Remove pair.Key |> ignore

    member _.Clock = clock

    /// Runs for as long as clients make calls.
    member val LoadTime = System.Diagnostics.Stopwatch()

    member _.Add(call: RecordedCall) =
        lock gate (fun () ->
            total <- total + 1L
            calls.Add call
            count call
            sample call)

    /// Calls so far that were answered.
    member _.AnsweredCount = lock gate (fun () -> Seq.sum answersByNode.Values)

    member _.AnsweredBy(node: NodeId) : int64 = lock gate (fun () -> answersByNode.GetValueOrDefault(node, 0L))

    /// The kinds of which at least one call was answered.
    member _.AnsweredKinds = lock gate rates |> List.filter (fun rate -> rate.Answered > 0) |> List.map _.Kind |> Set.ofList

    /// Returns and removes the calls since the last time.
    member _.TakeCalls() =
        lock gate (fun () ->
            let taken = List.ofSeq calls
            calls <- List()
            summarizePast ()
            taken)

    /// The key with this value stays until then at least.
    member _.RecordPromise(value, until) =
        lock gate (fun () ->
            let existing =
                match promises.TryGetValue value with
                | true, existing -> existing
                | _ -> { Value = value; Until = 0L; Released = Int64.MaxValue }

            promises[value] <- { existing with Until = max existing.Until until })

    /// From now on the key with this value may end.
    member _.RecordRelease value =
        lock gate (fun () ->
            match promises.TryGetValue value with
            | true, existing -> promises[value] <- { existing with Released = clock.Now }
            | _ -> ())

    /// Returns and removes the promises since the last time.
    member _.TakePromises() =
        lock gate (fun () ->
            let taken = List.ofSeq promises.Values
            promises.Clear()
            taken)

    member _.Samples = lock gate (fun () -> List.ofSeq samples)

    member _.Rates = lock gate rates
