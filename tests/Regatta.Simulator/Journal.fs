namespace Regatta.Simulator

open System
open System.Collections.Generic
open Microsoft.Extensions.Logging
open Regatta.Chaos.Operators
open Regatta.Storage
open Regatta.Testing.Simulation

[<AutoOpen>]
module Dictionaries =
    type Dictionary<'key, 'value when 'key: not null> with
        member items.TryFind(key: 'key) =
            match items.TryGetValue key with
            | true, value -> Some value
            | _ -> None

type Finding = { Check: string; Text: string }

/// A step as it happened. Times are virtual seconds.
type StepRecord = { Step: Step; Site: string; From: float; mutable Until: float }

/// What happened in one run, and what was wrong.
type Journal(world: World, isVerbose: bool) =
    static let damageReports = set [ "TableReconciler.LogStartFailed"; "Process.StartFailed"; "CallGuard.LogDamage" ]

    let findings = List<Finding>()
    let reached = HashSet<string>()
    let events = List<string * string>()
    let seconds () = world.Scheduler.Now.TotalSeconds
    let log (line: string) = if isVerbose then Console.WriteLine $"%9.4f{seconds ()} {line}"

    let exemptions = Exemptions log
    let deferredGrants, deferredChecks = List<unit -> unit>(), List<unit -> unit>()

    let fail check (text: string) =
        if not (findings.Exists(fun known -> known.Check = check)) then
            log $"FINDING {check}: {text}"
            findings.Add { Check = check; Text = text }

    do
        world.Logged.Add(fun message ->
            reached.Add message.Name |> ignore
            if isVerbose then log $"  {message.Node.Name} {message.Name}: {message.Text} {message.Exception}"

            match message.Exception with
            | NonNull cause when cause.GetBaseException().GetType().Name = "JoinException" -> reached.Add "join refused" |> ignore
            // Only a step of the plan damages a table.
            | NonNull cause when (cause.GetBaseException() :? StorageCorruptionException) && damageReports.Contains message.Name -> ()
            | NonNull cause when message.Level >= LogLevel.Error ->
                fail "internal error" $"{message.Node.Name} logs {message.Name}: {cause.GetType().Name}: {cause.Message}"
            | _ -> ())

    member val History = History(fun () -> world.Scheduler.Now.Ticks / 10L)
    member val Steps = List<StepRecord>()

    /// Adds an event to the trace of a specification.
    member _.Record(specification: string, event: string) =
        log $"TRACE {specification} {event}"
        events.Add((specification, event))

    member _.TraceOf(specification: string) = events |> Seq.filter (fst >> (=) specification) |> Seq.map snd

    member _.Seconds = seconds ()
    member _.IsVerbose = isVerbose

    /// The first one of each check.
    member _.Findings = List.ofSeq findings

    /// The names of the log's events, and what `Reach` has added.
    member _.Reached: IReadOnlySet<string> = reached

    member _.Exemptions = exemptions

    /// An answer that ends now.
    member _.Answer(source: string, table: string, revision: int64, began: float) =
        { Table = table; Revision = revision; Began = began; Ended = seconds (); Source = source }

    /// For an exemption whose end is not known yet.
    member _.DeferGrant(grant: unit -> unit) = deferredGrants.Add grant

    /// Runs a check when all exemptions are known.
    member _.Defer(check: unit -> unit) = deferredChecks.Add check

    /// Fails the check if the answer has a problem, unless an exemption for one of these limits covers it in the end.
    member _.Judge(check: string, limits: KnownLimit list, answer: Answer, problem: string option) =
        deferredChecks.Add(fun () ->
            if not (exemptions.Covers(limits, answer)) then
                problem |> Option.iter (fun text -> fail check $"at %.3f{answer.Ended} s {text}"))

    member _.RunDeferred() = Seq.append deferredGrants deferredChecks |> Seq.iter (fun action -> action ())
    member _.Log line = log line
    member _.Fail(check, text) = fail check text
    member _.Reach(state: string) = reached.Add state |> ignore
