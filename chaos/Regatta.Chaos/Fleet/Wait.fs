/// Waits for what nodes reach by themselves when their faults have ended.
module Regatta.Chaos.Wait

open System
open System.Threading.Tasks
open Grpc.Core

/// A long timeout: a node that needs more is considered hanging. Shorter if there is already a finding.
let defaultTimeout = TimeSpan.FromSeconds 120.0

let private timeoutFor (journal: Journal) = if journal.Findings.IsEmpty then defaultTimeout else defaultTimeout / 8.0

let pause () = Task.Delay(TimeSpan.FromMilliseconds 100.0, TimeProvider.System)

/// Repeats until there is an answer; None, and a finding, after the timeout.
let until (journal: Journal) (what: string) (poll: unit -> Task<'a option>) : Task<'a option> =
    task {
        let timeout = timeoutFor journal
        let deadline = journal.Clock.Seconds + timeout.TotalSeconds
        let mutable result = None
        let mutable lastError = ""

        while result.IsNone && journal.Clock.Seconds < deadline do
            try
                let! current = poll ()
                result <- current
            with :? RpcException as e ->
                lastError <- $"; the last answer was {e.Status}"

            if result.IsNone then do! pause ()

        if result.IsNone then journal.AddFinding $"%s{what} had not come after {timeout}{lastError}"
        return result
    }

/// Repeats a call until it succeeds; None, and a finding, after the timeout.
let untilAnswered (journal: Journal) (what: string) (call: unit -> Task<'a>) : Task<'a option> =
    until journal what (fun () ->
        task {
            let! answer = call ()
            return Some answer
        })
