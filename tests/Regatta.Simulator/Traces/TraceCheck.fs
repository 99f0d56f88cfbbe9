/// Saves the traces of runs, and has TLC check them.
module Regatta.Simulator.TraceCheck

open System.IO
open System.Text.RegularExpressions
open Regatta.Testing

/// One run records the traces of all of these.
let specifications = [ EpochTrace.Specification; RecoveryTrace.Specification; WitnessTrace.Specification ]

/// TLC takes seconds to start. But its memory grows with the events, and it prints all states before one that it rejects.
let private eventsPerBatch = 10_000

type private Trace = { Seed: int; Path: string; Events: string array }

let private pathOf (folder: string) (specification: Specification) (seed: int) =
    Path.Combine(folder, specification.Name, $"seed-{seed}.txt")

let save (folder: string) (seed: int) (journal: Journal) =
    for specification in specifications do
        Directory.CreateDirectory(Path.Combine(folder, specification.Name)) |> ignore
        File.WriteAllLines(pathOf folder specification seed, journal.TraceOf specification.Name)

let private runTlc (specification: Specification) (traces: Trace list) =
    let name, events = $"{specification.Name}Trace", traces |> Seq.collect _.Events |> String.concat ",\n"
    let scratch = Directory.CreateTempSubdirectory "regatta-traces-"

    try
        File.WriteAllText(
            Path.Combine(scratch.FullName, "Runs.tla"),
            $"---- MODULE Runs ----\nEXTENDS {name}\nObserved == <<\n{events}\n>>\n====\n"
        )

        Tlc.run scratch.FullName (Tlc.files ()) $"{name}.cfg" "Runs.tla"
    finally
        scratch.Delete true

/// The index of the event that TLC has rejected, from 0, and its reason.
let private findRejection (output: string) =
    let reason = Regex.Match(output, "^Error: (.*)", RegexOptions.Multiline).Groups[1].Value

    match Regex.Matches(output, @"^/\\ line = (\d+)", RegexOptions.Multiline) |> Seq.tryLast with
    | None -> failwith $"TLC has checked no event:\n{output}"
    | Some line when reason.StartsWith "Invariant" -> max 0 (int line.Groups[1].Value - 2), reason
    | Some line -> int line.Groups[1].Value - 1, reason

/// Returns the traces that TLC accepts, and prints the others.
let rec private checkBatch (specification: Specification) (traces: Trace list) =
    let output = if traces.IsEmpty then None else Some(runTlc specification traces)

    match output |> Option.filter (fun text -> not (text.Contains "No error has been found")) with
    | None -> traces
    | Some output ->
        let event, reason = findRejection output
        let starts = traces |> List.scan (fun start trace -> start + trace.Events.Length) 0 |> List.take traces.Length
        let index = starts |> List.findIndexBack (fun start -> start <= event)
        let rejected = traces[index]
        let report = $"{rejected.Path}.tlc"
        File.WriteAllText(report, output)

        printfn
            $"seed {rejected.Seed}: FAILED: {specification.Name}Trace: {rejected.Path}:{event - starts[index] + 1}: {reason} See {report}"

        List.take index traces @ checkBatch specification (List.skip (index + 1) traces)

let private batchesOf (traces: Trace list) =
    let starts = traces |> List.scan (fun start trace -> start + trace.Events.Length) 0

    Seq.zip starts traces
    |> List.ofSeq
    |> List.groupBy (fun (start, _) -> start / eventsPerBatch)
    |> List.map (snd >> List.map snd)

let private printCoverage (specification: Specification) (traces: Trace list) =
    let namesOf (event: string) =
        let field name = Regex.Match(event, $@"\b{name} \|-> ""([^""]*)""").Groups[1].Value
        field "action" :: [ if field "kind" <> "" then $"""{field "action"}: {field "kind"}""" ]

    let seeds =
        [ for trace in traces do
              for name in Seq.collect namesOf trace.Events -> name, trace.Seed ]

    let byName = seeds |> List.groupBy fst |> Map
    printfn "  events  seeds"

    for name in Set.union (set specification.Actions) (set byName.Keys) do
        let found = byName.TryFind name |> Option.defaultValue []
        printfn $"%8d{found.Length} %6d{(List.distinct found).Length} {name}"

/// Checks the saved traces of these seeds, and prints the actions of those that pass. Returns whether all do.
let check (folder: string) (seeds: int list) =
    let passes (specification: Specification) =
        let read seed =
            let path = pathOf folder specification seed
            { Seed = seed; Path = path; Events = File.ReadAllLines path }

        let accepted = seeds |> List.map read |> batchesOf |> List.collect (checkBatch specification)
        printfn $"{specification.Name}: TLC accepts {accepted.Length} of {seeds.Length} traces"
        printCoverage specification accepted
        accepted.Length = seeds.Length

    specifications |> List.map passes |> List.forall id
