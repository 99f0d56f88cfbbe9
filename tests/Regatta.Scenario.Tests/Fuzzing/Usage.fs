/// Measures the node from outside.
module Regatta.Scenario.Tests.Fuzzing.Usage

open System.IO
open System.Text.RegularExpressions
open Regatta.Scenario.Tests.Fuzzing.Target

/// `Allocated` and `CpuSeconds` count from the node's start. `Heap` includes garbage.
type Usage = { Allocated: int64; Heap: int64; CpuSeconds: float }

let private figure (text: string) (name: string) =
    match Regex.Match(text, $@"\n{name}\s+(\S+)") with
    | found when found.Success -> float found.Groups[1].Value
    | _ -> raise (IOException $"the node does not show {name}")

let read (target: Target) =
    let metric = figure (target.Get "/metrics")

    { Allocated = int64 (metric "regatta_allocated_bytes_total")
      Heap = int64 (metric "regatta_heap_bytes")
      CpuSeconds = metric "process_cpu_seconds_total" }

/// The most resident bytes so far, without mapped files: a container at its limit drops those.
let peak (target: Target) =
    let kibibytes = figure (File.ReadAllText $"/proc/{target.Process.Id}/status")
    int64 (kibibytes "VmHWM:" - kibibytes "RssFile:" - kibibytes "RssShmem:") <<< 10

/// Whether the heap stays above the limit. Large replies make the node allocate twice its heap, so that it must collect its garbage.
let retains (target: Target) (limit: int64) =
    let first = read target

    let rec stays (usage: Usage) =
        if usage.Heap <= limit || usage.Allocated - first.Allocated > 2L * heapBytes then
            usage.Heap > limit
        else
            for _ in 1..5 do
                target.Get "/v1/kv/honest?prefix=large" |> ignore

            stays (read target)

    stays first
