/// Shows a run in the chaos suite's report.
module Regatta.Simulator.Report

open System
open Regatta.Chaos.Operators
open Regatta.Chaos.Report

let private kindOf (record: StepRecord) = $"%0A{record.Step}".Split(' ')[0]

let private callOf (entry: Entry) : Call option =
    match entry.Event with
    | Written(table, revision, key, value) -> Some("put", $"{table}: {key} = {value}", revision)
    | Listed(table, listing) -> Some("list", table, listing.Revision)
    | Locked(table, fence) -> Some("lock", table, fence)
    | _ -> None
    |> Option.map (fun (kind, what, revision) ->
        { Client = entry.Actor
          Node = Array.last (entry.Actor.Split ' ')
          Kind = kind
          What = what
          Answer = $"revision {revision}"
          Outcome = Answered
          Began = float entry.During.Began / 1e6
          Ended = float entry.During.Ended / 1e6 })

let private rates (calls: Call list) : RateSample list =
    [ for (second, kind), ended in calls |> List.groupBy (fun call -> int call.Ended, call.Kind) do
          let times = List.sort [ for call in ended -> 1000.0 * (call.Ended - call.Began) ]

          { At = second
            Kind = kind
            Answered = times.Length
            Refused = 0
            Unknown = 0
            P50 = times[times.Length / 2]
            P99 = List.last times
            Max = List.last times } ]

/// Writes the page of a run, with the command that repeats it.
let write (path: string) (command: string) (run: Run.Result) =
    let journal = run.Journal
    let calls = List.choose callOf journal.History.Entries

    Page.write
        path
        { Verdict = if journal.Findings.IsEmpty then Passed else Failed
          Why = journal.Findings |> List.truncate 1 |> List.map _.Text |> String.concat ""
          Command = command
          Seed = run.Plan.Seed
          Commit = Diagnostics.FileVersionInfo.GetVersionInfo(typeof<Plan>.Assembly.Location).ProductVersion |> string
          Machine = $"simulated, with %0A{run.Plan.Features}"
          Started = Regatta.Testing.Simulation.Scheduling.Machine.Start
          Length = journal.Seconds
          Sites = run.Plan.Sites |> List.map _.Nodes
          Operations = calls.Length
          Planted = None
          Checks = [ for one in journal.Findings -> { Name = one.Check; Verdict = Failed; Looked = "the whole run"; Found = [ one.Text ] } ]
          Faults =
            [ for step in journal.Steps ->
                  { Kind = kindOf step
                    Target = step.Site
                    From = step.From
                    Until = step.Until
                    Note = $"%0A{step.Step}" } ]
          FaultCounts = [ for kind, times in journal.Steps |> Seq.countBy kindOf -> { Kind = kind; Times = times; What = "" } ]
          Nodes = []
          Rates = rates calls
          Calls = calls
          Lags = []
          Failures = [] }
