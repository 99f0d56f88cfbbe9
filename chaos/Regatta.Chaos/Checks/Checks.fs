/// The checks that every table must pass, whatever faults were injected.
module Regatta.Chaos.Checks

open System
open Regatta.Spec

/// Converts the calls for the checkers: calls without a session count as separate clients.
let private sessionCalls (observations: Observations) =
    observations.Calls
    |> List.mapi (fun i call ->
        let observation = if call.InSession then call.Observation else { call.Observation with Client = -1 - i }

        { Call = observation
          Incarnation = observations.InitialState.Incarnation
          Staleness = call.Staleness })

/// The call that an observation was made of.
let private callLookup (observations: Observations) (calls: SessionCall list) =
    let byObservation = System.Collections.Generic.Dictionary<Observation, RecordedCall>(HashIdentity.Reference)
    List.iter2 (fun session recorded -> byObservation[session.Call] <- recorded) calls observations.Calls

    fun observation ->
        match byObservation.TryGetValue observation with
        | true, call -> [ call ]
        | _ -> []

let private keysOf (call: RecordedCall) =
    let ofOp op =
        match op with
        | Op.Put put -> KeyRange.single put.Key
        | Op.Delete delete -> delete.Range
        | Op.Range range -> range.Range

    match call.Observation.Request with
    | Request.Write(Command.Put put) -> [ KeyRange.single put.Key ]
    | Request.Write(Command.Delete delete) -> [ delete.Range ]
    | Request.Write(Command.Txn txn)
    | Request.Read(Query.Txn txn)
    | Request.LocalRead(Query.Txn txn) -> (txn.Compares |> List.map _.Range) @ List.map ofOp (txn.Success @ txn.Failure)
    | Request.Read(Query.Range(op, _))
    | Request.LocalRead(Query.Range(op, _)) -> [ op.Range ]
    | Request.Write Command.Dummy -> []

let private overlaps (a: KeyRange) (b: KeyRange) = KeyRange.contains a b.Key || KeyRange.contains b a.Key

/// Finds writes with nearby revisions that affect the same keys as the calls in question or as the effects of those revisions.
let private withWritesNear (observations: Observations) (revisions: Revision list) (core: RecordedCall list) =
    let revisionOf call = Observation.reply call.Observation |> Option.map _.Revision

    let changed =
        [ for revision, effects in observations.Records do
              if List.contains revision revisions then
                  for effect in effects do
                      match effect with
                      | Effect.Put(key, _) -> KeyRange.single key
                      | Effect.Delete(range, _) -> range ]

    let ranges = changed @ List.collect keysOf core
    let revisions = revisions @ List.choose revisionOf core

    let isNear call =
        match revisionOf call with
        | Some revision when (Observation.write call.Observation).IsSome ->
            revisions |> List.exists (fun other -> abs (revision - other) <= 40L)
        | _ -> false

    let neighbours =
        observations.Calls
        |> List.filter (fun call -> isNear call && keysOf call |> List.exists (fun range -> List.exists (overlaps range) ranges))
        |> List.filter (fun call -> not (List.exists (fun other -> obj.ReferenceEquals(other, call)) core))
        |> List.sortBy (fun call -> revisions |> List.map (fun other -> abs (other - (revisionOf call).Value)) |> List.min)

    core @ List.truncate (max 0 (12 - core.Length)) neighbours |> List.sortBy _.Observation.Began

let private withNearbyWrites observations core = withWritesNear observations [] core

let private describe (violation: SessionViolation) =
    match violation with
    | NotAPrefix(Lost _) -> "an acknowledged write is not in the table's history"
    | NotAPrefix(TwoAtOneRevision _) -> "two writes were acknowledged with one revision"
    | NotAPrefix(OtherEffects call) ->
        let revision = Observation.reply call |> Option.map _.Revision |> Option.defaultValue 0L
        $"a write was acknowledged with revision {revision}, at which the table did something else"
    | NotAPrefix(Uninvited revision) -> $"revision {revision} did what nobody had asked for, or once more than somebody did"
    | NotAPrefix(WrongAnswer(_, expected)) -> $"an answer is not that of its revision, which would be: {Show.reply expected}"
    // These two cannot occur here: the effects of each revision are computed from its command, and a run has one incarnation of each table.
    | NotAPrefix(Misrecorded revision) -> $"the changelog says of revision {revision} what its command cannot have done"
    | NotAPrefix(NoSuchState _) -> "a read shows a revision that the table never had"
    | NotAPrefix(OutOfOrder _) -> "a call began when another one had ended, and shows an older state or has the lower revision"
    | WentBack _ -> "a session was shown less than it had seen before"
    | OwnWriteMissing _ -> "a session was not shown what it had written"
    | BoundTooLow _ -> "an answer lacks a write that had been acknowledged for longer than it said"
    | OtherIncarnation _ -> "a session was shown another life of its table"

let private involvedCalls (violation: SessionViolation) =
    match violation with
    | NotAPrefix(Lost call)
    | NotAPrefix(OtherEffects call)
    | NotAPrefix(WrongAnswer(call, _))
    | NotAPrefix(NoSuchState call) -> [ call ]
    | NotAPrefix(TwoAtOneRevision(a, other))
    | NotAPrefix(OutOfOrder(a, other)) -> [ a; other ]
    | NotAPrefix(Uninvited _)
    | NotAPrefix(Misrecorded _) -> []
    | WentBack(earlier, later)
    | OtherIncarnation(earlier, later) -> [ earlier.Call; later.Call ]
    | OwnWriteMissing(write, read) -> [ write.Call; read.Call ]
    | BoundTooLow(read, missing) -> [ read.Call; missing ]

/// Revisions without a call that explains them.
let private unexplainedRevisions (violation: SessionViolation) =
    match violation with
    | NotAPrefix(Uninvited revision) -> [ revision ]
    | _ -> []

let private checkName (violation: SessionViolation) =
    match violation with
    | NotAPrefix _ -> "strict serializability"
    | BoundTooLow _ -> "staleness"
    | WentBack _
    | OwnWriteMissing _
    | OtherIncarnation _ -> "sessions"

/// Checks strict serializability, sessions and staleness bounds, using revisions.
let serializability (observations: Observations) =
    let calls = sessionCalls observations
    let find = callLookup observations calls

    let byCheck = Sessions.check observations.InitialState observations.Records calls |> List.groupBy checkName

    // Explaining a violation takes a pass over all calls, and one bug can make every read a violation.
    [ for violation in List.collect (snd >> List.truncate 20) byCheck do
          { Check = checkName violation
            Why = describe violation
            Core = withWritesNear observations (unexplainedRevisions violation) (List.collect find (involvedCalls violation)) } ]

/// Checks the requested staleness bounds.
let requestedBounds (observations: Observations) =
    [ for call in observations.Calls do
          match Observation.reply call.Observation with
          | None -> ()
          | Some reply ->
              if reply.Revision < call.SessionRevision then
                  { Check = "sessions"
                    Why =
                      $"an answer shows revision {reply.Revision}, and revision {call.SessionRevision} was behind a token that went with the call"
                    Core = withNearbyWrites observations [ call ] }

              match call.StalenessLimit, call.Staleness with
              | None, _ -> ()
              | Some _, None ->
                  { Check = "staleness"
                    Why = "an answer for which a bound was asked does not say how stale it is"
                    Core = withNearbyWrites observations [ call ] }
              // A state with everything committed before the call meets any bound.
              | Some limit, Some reported when reported > max limit (call.Observation.Ended - call.Observation.Began + 1000L) ->
                  { Check = "staleness"
                    Why = $"an answer may be {reported / 1000L} ms stale, and {limit / 1000L} ms were asked for"
                    Core = withNearbyWrites observations [ call ] }
              | Some _, Some _ -> () ]

/// Checks that each key is a linearizable register, without using revisions. Writes of unknown outcome count if the table has had their
/// values.
let linearizability (observations: Observations) =
    let writtenValues =
        System.Collections.Generic.HashSet(
            [ for _, effects in observations.Records do
                  for effect in effects do
                      match effect with
                      | Effect.Put(_, entry) -> entry.Value
                      | Effect.Delete _ -> () ]
        )

    let rec valuesOf command =
        match command with
        | Command.Put put -> [ put.Value ]
        | Command.Txn txn ->
            txn.Success @ txn.Failure
            |> List.choose (function
                | Op.Put put -> Some put.Value
                | Op.Delete _
                | Op.Range _ -> None)
        | Command.Delete _
        | Command.Dummy -> []

    // The site deletes such keys without a client's call.
    let isRegister call = keysOf call |> List.forall (fun range -> not (Leases.isLeaseKey range.Key || Leases.isLockKey range.Key))
    let registers = observations.Calls |> List.filter isRegister

    let isRelevant (observation: Observation) =
        match observation.Outcome, observation.Request with
        | Outcome.Unknown, Request.Write command ->
            match valuesOf command with
            | [] -> true
            | values -> values |> List.exists writtenValues.Contains
        | _ -> true

    let calls = registers |> List.map _.Observation |> List.filter isRelevant

    [ for key in Linearizability.check observations.InitialState calls do
          let keyCalls =
              registers
              |> List.filter (fun call ->
                  isRelevant call.Observation && keysOf call |> List.exists (fun range -> KeyRange.contains range key))
              |> Array.ofList

          let isLinearizable count =
              keyCalls
              |> Seq.truncate count
              |> Seq.map _.Observation
              |> List.ofSeq
              |> Linearizability.check observations.InitialState
              |> List.contains key
              |> not

          // Finds the smallest number of first calls that violate it; the last of them are the violation.
          let rec bisect possible impossible =
              if impossible - possible <= 1 then
                  impossible
              else
                  let middle = (possible + impossible) / 2
                  if isLinearizable middle then bisect middle impossible else bisect possible middle

          let last = bisect 0 keyCalls.Length

          { Check = "linearizability per key"
            Why = $"there is no order of the calls in which key {Client.text key} is a register"
            Core = List.ofArray keyCalls[max 0 (last - 12) .. last - 1] } ]

/// A read of all accounts sees the whole amount of money, and no list has an element twice.
let invariants (observations: Observations) =
    let isAccount key = KeyRange.contains Transactions.bankKeys key

    let openingRevision =
        observations.Records
        |> List.tryPick (fun (revision, effects) ->
            let isOpening effect =
                match effect with
                | Effect.Put(key, _) -> isAccount key
                | Effect.Delete _ -> false

            if List.exists isOpening effects then Some revision else None)
        |> Option.defaultValue Int64.MaxValue

    /// The accounts in a read of all of them.
    let accounts (call: RecordedCall) =
        match call.Observation.Request, Observation.reply call.Observation |> Option.map _.Response with
        | (Request.Read(Query.Range(op, _)) | Request.LocalRead(Query.Range(op, _))), Some(Response.Range result) when
            op.Range = Transactions.bankKeys
            ->
            Some result.Kvs
        | (Request.Read(Query.Txn txn) | Request.LocalRead(Query.Txn txn)), Some(Response.Txn(_, responses)) when
            txn.Success.Length = Transactions.accounts && keysOf call |> List.forall (_.Key >> isAccount)
            ->
            responses
            |> List.collect (function
                | Response.Range result -> result.Kvs
                | _ -> [])
            |> Some
        | _ -> None

    let hasWrongTotal (call: RecordedCall) =
        match accounts call, Observation.reply call.Observation with
        | Some _, Some reply when reply.Revision < openingRevision -> false
        | Some kvs, _ -> kvs.Length <> Transactions.accounts || List.sumBy Transactions.balance kvs <> Transactions.total
        | None, _ -> false

    let duplicates =
        [ for _, effects in observations.Records do
              for effect in effects do
                  match effect with
                  | Effect.Put(key, entry) when (Client.text key).StartsWith("list/", StringComparison.Ordinal) ->
                      let elements = (Client.text entry.Value).Split ','
                      if (Array.distinct elements).Length <> elements.Length then Client.text key
                  | Effect.Put _
                  | Effect.Delete _ -> () ]
        |> List.distinct

    [ for call in List.filter hasWrongTotal observations.Calls do
          { Check = "invariants"
            Why = "a read of all accounts did not show all the money"
            Core = withNearbyWrites observations [ call ] }
      for key in duplicates do
          { Check = "invariants"; Why = $"the list {key} has an element twice"; Core = [] } ]

/// When a client has seen each revision, or a later one, for the first time.
let private firstSeen (observations: Observations) =
    let seen = Array.create (int observations.FinalState.Revision + 2) Int64.MaxValue

    for call in observations.Calls do
        match Observation.reply call.Observation with
        | Some reply -> seen[int reply.Revision] <- min seen[int reply.Revision] call.Observation.Ended
        | None -> ()

    for revision in seen.Length - 2 .. -1 .. 0 do
        seen[revision] <- min seen[revision] seen[revision + 1]

    fun (revision: Revision) -> seen[int revision]

/// No lease ends before its holder could know, and no earlier holder of a lock writes after a later one.
let leases (observations: Observations) =
    let firstSeen = firstSeen observations
    let promises = dict [ for promise in observations.Promises -> promise.Value, promise ]
    let values = System.Collections.Generic.Dictionary<Key, Value>()

    let expiredEarly revision key =
        match promises.TryGetValue values[key] with
        | true, promise -> firstSeen revision < min promise.Until promise.Released
        | _ -> false

    let fence (value: Value) = int64 (Client.valuePrefix value)

    [ for revision, effects in observations.Records do
          for effect in effects do
              match effect with
              | Effect.Put(key, entry) ->
                  match values.TryGetValue key with
                  | true, previous when KeyRange.contains Leases.guardedKeys key && fence previous > fence entry.Value ->
                      { Check = "leases"
                        Why =
                          $"revision {revision} of {Client.text key} was written with lock {fence entry.Value}, after lock {fence previous} had a holder"
                        Core = [] }
                  | _ -> ()

                  values[key] <- entry.Value
              | Effect.Delete(_, removed) ->
                  for key in removed do
                      if Leases.isLeaseKey key && expiredEarly revision key then
                          { Check = "leases"
                            Why = $"{Client.text key} was deleted at revision {revision}, although its lease had been renewed for longer"
                            Core = [] } ]

let private allEvents (observations: Observations) =
    [ for revision, effects in observations.Records do
          for event in Effect.toEvents effects do
              revision, event ]

let private isMissed (watcher: WatchHistory) (revision, _) =
    watcher.Gaps |> List.exists (fun gap -> revision >= gap.From && revision < gap.Until)

/// Events that watchers missed because their node had reported them as compacted.
let missedEventCount (observations: Observations) =
    observations.Watches
    |> List.sumBy (fun watcher -> allEvents observations |> List.filter (isMissed watcher) |> List.length)

/// At a given time the table cannot have had revisions of writes that started later.
let private newestAt (observations: Observations) =
    let later =
        observations.Calls
        |> List.choose (fun call ->
            match Observation.write call.Observation, Observation.reply call.Observation with
            | Some command, Some reply when Command.mutates command -> Some struct (call.Observation.Began, reply.Revision)
            | _ -> None)
        |> List.sortByDescending (fun struct (startedAt, _) -> startedAt)

    fun time ->
        later
        |> Seq.takeWhile (fun struct (startedAt, _) -> startedAt > time)
        |> Seq.fold (fun newest struct (_, revision) -> min newest (revision - 1L)) observations.FinalState.Revision

/// Nodes must not report revisions as compacted that the settings require them to keep.
let retention (observations: Observations) =
    let newestAt = newestAt observations

    [ for watcher in observations.Watches do
          for gap in watcher.Gaps do
              let newest = newestAt gap.ReportedAt

              if gap.Until > newest - observations.RetainedRevisions + 1L then
                  { Check = "watches"
                    Why =
                      $"{watcher.Name} was told that there is nothing before revision {gap.Until} any more, when the table had at most {newest}, and {observations.RetainedRevisions} are kept"
                    Core = [] } ]

/// Watches must deliver every change once and in order, except compacted ones.
let watches (observations: Observations) =
    let expected = allEvents observations

    [ for watcher in observations.Watches do
          let required = expected |> List.filter (isMissed watcher >> not)

          let received =
              watcher.Received
              |> List.filter (fun event -> fst event <= observations.FinalState.Revision && not (isMissed watcher event))

          if received <> required then
              let i = Seq.zip received required |> Seq.takeWhile (fun (a, b) -> a = b) |> Seq.length

              { Check = "watches"
                Why =
                  $"{watcher.Name} had {received.Length} events of {required.Length}; number {i + 1} was {Show.event (List.tryItem i received)}, and should be {Show.event (List.tryItem i required)}"
                Core = [] } ]
