/// Corruptions of valid histories, and the violation that a checker must report.
module Regatta.Spec.Tests.Corruptions

open System
open Regatta.Spec
open Regatta.Spec.Tests.Build
open Regatta.Spec.Tests.SimulatedHistory

let contradictions history = Serializability.check empty history.Records history.Calls
let sessionViolations history = Sessions.check empty history.Records history.Sessions
let linearizabilityViolations history = Linearizability.check empty history.Calls

/// Another history, of which this checker must say this; None where the history has nothing to corrupt in that way.
type Corruption = Random -> Simulated -> (Simulated * (Simulated -> bool)) option

let isChange call = Observation.write call |> Option.exists Command.mutates
let revisionOf call = Observation.reply call |> Option.map _.Revision |> Option.get
let acknowledged history = history.Calls |> List.filter (fun call -> isChange call && (Observation.reply call).IsSome)
let answered history = history.Calls |> List.filter (fun call -> (Observation.reply call).IsSome)

let oneOf (random: Random) (list: 'item list) = if list.IsEmpty then None else Some list[random.Next list.Length]

let replaceCall (call: Observation) (other: Observation) history =
    { history with
        Calls = history.Calls |> List.map (fun each -> if obj.ReferenceEquals(each, call) then other else each) }

let reports (check: Simulated -> 'found list) (isExpected: 'found -> bool) = Some(fun history -> check history |> List.exists isExpected)
let expectFinding isExpected history = Option.map (fun expected -> history, expected) (reports contradictions isExpected)
let withReply reply call = { call with Outcome = Outcome.Answered reply }
let lastRevision history = history.Records |> List.last |> fst
let stateAt history (revision: Revision) = (Serializability.states empty history.Records)[int revision]

/// One more revision at the end, that does what a command does.
let append command history =
    let last = stateAt history (lastRevision history)
    let next, _ = Table.apply last command

    { history with
        Records = history.Records @ [ next.Revision, next.Changelog.Records[next.Revision] ] }

let record revision change (history: Simulated) =
    { history with
        Records = history.Records |> List.map (fun (at, effects) -> at, (if at = revision then change effects else effects)) }

/// The reply of a call, changed; where that is possible.
let reply name filter change isExpected : string * Corruption =
    name,
    fun random history ->
        let changed call =
            match change random history call (Observation.reply call |> Option.get) with
            | Some other -> Some(call, other)
            | None -> None

        answered history
        |> List.filter filter
        |> List.choose changed
        |> oneOf random
        |> Option.bind (fun (call, other) -> replaceCall call (withReply other call) history |> expectFinding (isExpected call))

let anything _ = true

let isRead call =
    match call.Request with
    | Request.Read _ -> true
    | _ -> false

let isLocal call =
    match call.Request with
    | Request.LocalRead _ -> true
    | _ -> false

let isWrongAnswer call =
    function
    | WrongAnswer(found, _) -> found.Began = call.Began
    | _ -> false

/// A change of what a range answered.
let corruptRange name change =
    reply
        name
        anything
        (fun _ _ _ reply ->
            match reply.Response with
            | Response.Range answer -> change answer |> Option.map (fun other -> { reply with Response = Response.Range other })
            | _ -> None)
        isWrongAnswer

/// A change of the first pair that was found.
let corruptPair name (change: Entry -> Entry) =
    corruptRange name (fun answer ->
        match answer.Kvs with
        | first :: rest -> Some { answer with Kvs = { first with Entry = change first.Entry } :: rest }
        | [] -> None)

let txn name change =
    reply
        name
        isChange
        (fun _ _ _ reply ->
            match reply.Response with
            | Response.Txn(succeeded, responses) ->
                change succeeded responses |> Option.map (fun other -> { reply with Response = Response.Txn other })
            | _ -> None)
        isWrongAnswer

/// The answer that an earlier or a later state would have given.
let asOf name filter revision isExpected =
    reply
        name
        filter
        (fun random history call _ ->
            let query =
                match call.Request with
                | Request.Read query
                | Request.LocalRead query -> Some query
                | Request.Write _ -> None

            match query, revision random history call with
            | Some query, Some at when at >= 0L && at <= lastRevision history -> Some(Table.query (stateAt history at) query)
            | _ -> None)
        isExpected

let outOfOrder call =
    function
    | OutOfOrder(earlier, later) -> earlier.Began = call.Began || later.Began = call.Began
    | _ -> false

let endedBefore (call: Observation) history =
    acknowledged history |> List.filter (fun other -> other.Ended < call.Began) |> List.map revisionOf

let begunAfter (call: Observation) history =
    acknowledged history |> List.filter (fun other -> other.Began > call.Ended) |> List.map revisionOf
