/// Runs one attack, and decides whether it has found a defect.
module Regatta.Scenario.Tests.Fuzzing.Oracle

open System.IO
open System.Net.Http
open System.Text.RegularExpressions
open System.Threading.Tasks
open Regatta.Scenario.Tests.Fuzzing.Requests
open Regatta.Scenario.Tests.Fuzzing.Target
open Regatta.Testing
open Regatta.Testing.Sites

type Defect =
    /// The node needs a restart before the next attack can be judged.
    | Harm of string
    | Flaw of string

type private Cost = { Caller: string; Replies: Reply list; Allocated: int64; CpuSeconds: float }

let private maxRetained = heapBytes / 2L
let private maxCpuSeconds = 5.

/// The JIT compiler and its data are not part of the program that we ship.
let private maxResident (target: Target) = containerBytes + (if target.IsNative then 0L else 48L <<< 20)

/// A caller with an identity may send a compressed message of 4 MiB, which the node unpacks, parses and stores.
let private maxAllocated caller (bytes: int64) = (if caller = stranger then 8L <<< 20 else heapBytes) + 32L * bytes

/// An attack that allocates more is also sent concurrently. One that allocates a quarter of it, and is accepted, is repeated.
let private costly = 4L <<< 20
let private maxRepetitions = Scale.pick 2 200
let private concurrency = Scale.pick 2 12

/// The node's end, or the first error in its log.
let harm (target: Target) =
    let node = target.Process
    let hasExited = node.HasExited
    let error = Regex.Match(node.Output, "(fail:|crit:|OutOfMemory|Out of memory|Stack overflow|Unhandled)(?s:.{0,1500})")

    if hasExited then Some $"the node ended with exit code {wait (node.WaitForExit testTimeout)} {error.Value}"
    elif target.OomKills > 0 then Some "the kernel has killed a process of the container"
    elif error.Success then Some $"the node logged {error.Value}"
    else None

let private flaw (cost: Cost) =
    let bytes = cost.Replies |> List.sumBy _.Bytes

    match cost.Replies |> List.tryFind _.Status.IsInternalError with
    | Some { Status = InternalError text } -> Some(Flaw text)
    | _ when cost.Allocated > maxAllocated cost.Caller bytes ->
        Some(Flaw $"{bytes} bytes made the node allocate {cost.Allocated >>> 20} MiB")
    | _ when cost.CpuSeconds > maxCpuSeconds -> Some(Flaw $"{bytes} bytes took {cost.CpuSeconds:f1} s of CPU time")
    | _ -> None

/// Judges the attacks on one process of the node.
type Oracle(target: Target) =
    let mutable usage = Usage.read target

    /// What a measurement itself allocates.
    let mutable overhead = costly

    let measure (requests: Request list) =
        let before = usage
        let replies = List.map (target.Send >> wait) requests
        usage <- Usage.read target
        overhead <- min overhead (usage.Allocated - before.Allocated)

        { Caller = requests.Head.Caller
          Replies = replies
          Allocated = usage.Allocated - before.Allocated - overhead
          CpuSeconds = usage.CpuSeconds - before.CpuSeconds }

    let memory () =
        if usage.Heap > maxRetained && Usage.retains target maxRetained then
            Some $"the node retains {(Usage.read target).Heap >>> 20} MiB"
        elif container.IsNone && Usage.peak target > maxResident target then
            Some $"the node's memory reached {Usage.peak target >>> 20} MiB"
        else
            if usage.Heap > maxRetained then usage <- Usage.read target
            None

    let check (how: string) = harm target |> Option.orElseWith memory |> Option.map (fun text -> Harm $"{how}, {text}")

    /// Sends batches of repetitions while the heap grows. A collection can hide the growth of one batch, so it compares across two.
    let rec repeat (attack: Attack) (batches: int list list) (earlier: int64) =
        let before = usage.Heap
        measure (List.collect attack.Requests batches.Head) |> ignore

        match check "repeated" with
        | None when batches.Length > 1 && usage.Heap > min earlier before + costly -> repeat attack batches.Tail before
        | result -> result

    /// A cost counts if it comes again. The first call of a kind also compiles code and fills pools.
    let confirm (requests: Request list) =
        let cost = measure requests
        check "sent twice" |> Option.orElse (flaw cost)

    let burst (requests: Request list) =
        for request in requests do
            Task.WhenAll(List.init concurrency (fun _ -> target.Send request)) |> wait |> ignore

        usage <- Usage.read target
        check $"sent {concurrency} times at once"

    /// Returns the status of the first request that was not accepted, and the defect.
    member _.Judge(attack: Attack, number: int) =
        let first = number * (maxRepetitions + 1)
        let requests = attack.Requests first

        let judgeEach () =
            let cost = measure requests
            let status = cost.Replies |> List.map _.Status |> List.tryFind ((<>) Accepted) |> Option.defaultValue Accepted

            let accumulate () =
                if status.IsAccepted && cost.Allocated > costly / 4L then
                    repeat attack (List.chunkBySize (1 + int (3L * costly / cost.Allocated)) [ first + 1 .. first + maxRepetitions ]) 0L
                else
                    None

            let defect =
                check "sent once"
                |> Option.orElseWith (fun () -> flaw cost |> Option.bind (fun _ -> confirm requests))
                |> Option.orElseWith accumulate
                |> Option.orElseWith (fun () -> if cost.Allocated > costly then burst requests else None)

            status, defect

        try
            // A flood may cost what its many calls cost, so only its harm counts.
            if requests |> List.exists _.Protocol.IsStalled then Unanswered, burst requests else judgeEach ()
        with
        | :? HttpRequestException
        | :? IOException
        | :? TaskCanceledException as error ->
            // If the node is ending, wait for its exit code.
            target.Process.WaitForStartup(fun _ -> true) |> wait |> ignore
            Unanswered, Some(Harm(defaultArg (harm target) $"the node does not answer its administrator: {error.Message}"))
