namespace Regatta.Simulator

open System
open System.Collections.Generic
open Microsoft.Extensions.Logging
open Regatta.Chaos.Operators
open Regatta.Storage
open Regatta.Testing.Simulation

type Finding = { Check: string; Text: string }

/// A step as it happened. Times are virtual seconds.
type Performed = { Kind: string; Site: string; From: float; mutable Until: float; Note: string }

/// What happened in one run, and what was wrong.
type Journal(world: World, isVerbose: bool) =
    static let damageReports = set [ "TableReconciler.LogStartFailed"; "Process.StartFailed"; "CallGuard.LogDamage" ]

    let findings = List<Finding>()
    let reached = HashSet<string>()
    let seconds () = world.Scheduler.Now.TotalSeconds
    let say (line: string) = if isVerbose then Console.WriteLine $"%9.4f{seconds ()} {line}"

    let finds check (text: string) =
        if not (findings.Exists(fun known -> known.Check = check)) then
            say $"FINDING {check}: {text}"
            findings.Add { Check = check; Text = text }

    do
        world.Logged.Add(fun message ->
            reached.Add message.Name |> ignore
            if isVerbose then say $"  {message.Node.Name} {message.Name}: {message.Text} {message.Exception}"

            match message.Exception with
            | NonNull cause when cause.GetBaseException().GetType().Name = "JoinException" -> reached.Add "join refused" |> ignore
            // Only a step of the plan damages a table.
            | NonNull cause when (cause.GetBaseException() :? StorageCorruptionException) && damageReports.Contains message.Name -> ()
            | NonNull cause when message.Level >= LogLevel.Error ->
                finds "internal error" $"{message.Node.Name} logs {message.Name}: {cause.GetType().Name}: {cause.Message}"
            | _ -> ())

    member val History = History(fun () -> world.Scheduler.Now.Ticks / 10L)
    member val Steps = List<Performed>()

    /// See EpochTrace.
    member val Epochs = List<string>()

    member _.Seconds = seconds ()

    /// The first one of each check.
    member _.Findings = List.ofSeq findings

    /// The names of the log's events, and what `Reaches` has added.
    member _.Reached: IReadOnlySet<string> = reached

    member _.Say line = say line
    member _.Finds(check, text) = finds check text
    member _.Reaches(state: string) = reached.Add state |> ignore
