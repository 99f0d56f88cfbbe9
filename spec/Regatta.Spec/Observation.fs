namespace Regatta.Spec

/// A client's request.
[<RequireQualifiedAccess>]
type Request =
    | Write of Command
    /// Linearizable: sees every write that was acknowledged before it started.
    | Read of Query
    /// Sees any complete state of the table.
    | LocalRead of Query

[<RequireQualifiedAccess>]
type Outcome =
    | Answered of Reply
    /// The call had no effect.
    | Refused
    /// The outcome is unknown: it took effect once at any time after its start, or never.
    | Unknown

/// A call as observed by its client. Times are of one monotonic clock that all clients share, in any unit.
type Observation = { Client: int; Request: Request; Began: int64; Ended: int64; Outcome: Outcome }

module Observation =
    let reply call =
        match call.Outcome with
        | Outcome.Answered reply -> Some reply
        | Outcome.Refused
        | Outcome.Unknown -> None

    let write call =
        match call.Request with
        | Request.Write command -> Some command
        | Request.Read _
        | Request.LocalRead _ -> None

    /// For each call: of the calls that ended before its start, the one with the greatest mark. The calls must be ordered by their start.
    /// O(n log n) in total.
    let lastBefore (rank: 'call -> int64) (ended: 'call -> int64) (calls: 'call list) =
        let byEnd = calls |> List.sortBy ended |> Array.ofList
        let mutable next = 0
        let mutable greatest: 'call option = None

        fun (startedAt: int64) ->
            while next < byEnd.Length && ended byEnd[next] < startedAt do
                if greatest |> Option.forall (fun best -> rank byEnd[next] > rank best) then greatest <- Some byEnd[next]
                next <- next + 1

            greatest
