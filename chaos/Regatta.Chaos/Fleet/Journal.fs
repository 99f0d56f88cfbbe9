namespace Regatta.Chaos

open System.Collections.Generic
open Regatta.Chaos.Report

/// The fault was injected, with an optional note.
type FaultOutcome =
    | Injected of note: string
    /// The fault was not injected, with the reason.
    | NotInjected of reason: string

/// Records the injected faults, the events of the nodes, and the findings. Thread-safe.
type Journal(clock: RunClock, log: string -> unit) =
    let gate = obj ()
    let faults = List<Fault>()
    let events = List<NodeEvent>()
    let injected = List<string * float>()
    let findings = List<string>()
    let failures = List<string>()

    /// `lane`: its row in the report's timeline.
    member _.RecordFault(kind: string, lane: string, startedAt: float, target: string, outcome: FaultOutcome) =
        lock gate (fun () ->
            let note =
                match outcome with
                | Injected "" -> target
                | Injected note -> $"{target}: {note}"
                | NotInjected reason -> $"{target}: not inflicted: {reason}"

            match outcome with
            | Injected _ -> injected.Add((kind, startedAt))
            | NotInjected _ -> ()

            faults.Add { Kind = kind; Target = lane; From = startedAt; Until = clock.Seconds; Note = note }
            log $"{kind} is over: {note}")

    member _.RecordNodeEvent(node: NodeId, message: string) =
        lock gate (fun () -> events.Add { Node = NodeId.name node; At = clock.Seconds; What = message })

    /// Adds a finding: something that must not happen whatever faults are injected.
    member _.AddFinding(message: string) =
        log $"FOUND: {message}"
        lock gate (fun () -> findings.Add message)

    /// Adds a failure of the suite, such as a fault that could not be injected or healed: then the run proves nothing.
    member _.AddFailure(message: string) =
        log $"FAILED: {message}"
        lock gate (fun () -> failures.Add message)

    member _.Faults = lock gate (fun () -> List.ofSeq faults)
    /// How often faults of a kind were injected successfully.
    member _.CountOf(kind: string) = lock gate (fun () -> injected |> Seq.filter (fst >> (=) kind) |> Seq.length)
    member _.InjectedCount = lock gate (fun () -> injected.Count)
    /// When each of them began, in seconds.
    member _.InjectedAt = lock gate (fun () -> [ for _, at in injected -> at ])
    member _.Events = lock gate (fun () -> List.ofSeq events)
    member _.Findings = lock gate (fun () -> List.ofSeq findings)
    member _.Failures = lock gate (fun () -> List.ofSeq failures)
    member _.Log = log
    member _.Clock = clock
