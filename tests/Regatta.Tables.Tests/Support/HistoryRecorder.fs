/// Clients that record their calls during faults, for the checkers of histories.
module Regatta.Tables.Tests.HistoryRecorder

open System
open System.Collections.Concurrent
open System.Diagnostics
open System.Threading
open System.Threading.Tasks
open Regatta
open Regatta.RaftLog
open Regatta.Tables
open Regatta.Tables.Tests.InMemorySite
open Regatta.Tables.Tests.SafetyChecks
open Regatta.Spec
open Regatta.Testing.Tables

/// So few keys that calls meet.
let private keyCount = 12

let private incarnation = { History = GroupRuns.incarnation.History; Number = GroupRuns.incarnation.Number }

type HistoryRecorder(site: Site, group: int64, seed: int) =
    let observations = ConcurrentQueue<Observation>()
    let mutable requestCount = 0

    let write (table: ITableGroup) command (token: CancellationToken) =
        task {
            let! outcome = table.ProposeAsync(Translation.command command, token).AsTask()

            return
                match outcome.Result, outcome.Failure with
                | null, GroupFailure.Unknown -> Outcome.Unknown
                | null, _ -> Outcome.Refused
                | result, _ -> Outcome.Answered(Translation.reply result)
        }

    let readLocal (table: ITableGroup) query =
        use view = table.Reader.OpenView()

        match query with
        | Query.Range(op, filter) ->
            let page = Core.Queries.TableQueries.Range(view, Translation.rangeQuery op filter, Core.PageSize.DefaultBytes)
            Outcome.Answered { Revision = view.Revision; Response = Response.Range(Translation.rangeReply page) }
        | Query.Txn txn ->
            Outcome.Answered(Translation.reply (Core.Queries.TableQueries.Evaluate(view, Translation.txn txn, Core.PageSize.DefaultBytes)))

    let read (table: ITableGroup) query (token: CancellationToken) =
        task {
            let! barrier = table.ReadBarrierAsync(token).AsTask()
            return if barrier.Succeeded then readLocal table query else Outcome.Refused
        }

    let execute (table: ITableGroup) request token =
        match request with
        | Request.Write command -> write table command token
        | Request.Read query -> read table query token
        | Request.LocalRead query -> Task.FromResult(readLocal table query)

    member _.RunClient(number: int, stop: CancellationToken) =
        let random = Random(seed * 137 + number)

        task {
            while not stop.IsCancellationRequested do
                match site.TryNode site.Ids[random.Next site.Ids.Length] |> Option.bind _.TryGroup(group) with
                | Some table ->
                    use limit = new CancellationTokenSource(random.Next(100, 3000))
                    let request = Requests.generate random keyCount (Interlocked.Increment &requestCount)
                    let startedAt = Stopwatch.GetTimestamp()
                    let! outcome = execute table request limit.Token

                    observations.Enqueue
                        { Client = number
                          Request = request
                          Began = startedAt
                          Ended = Stopwatch.GetTimestamp()
                          Outcome = outcome }
                | None -> ()

                do! Task.Delay(random.Next 12)
        }

    /// Against the changelog of a node that has everything applied, when nothing is under way.
    member _.Check(reader: Core.ITableReader, checks: SafetyChecks) =
        let calls = List.ofSeq observations
        let first = Table.create incarnation

        for contradiction in Serializability.check first (ChangelogCheck.records reader) calls |> List.truncate 5 do
            checks.RecordViolation $"group {group}: a history that cannot be: %A{contradiction}"

        for key in Linearizability.check first calls do
            checks.RecordViolation $"group {group}: no order explains what was seen of {key}"

        calls.Length
