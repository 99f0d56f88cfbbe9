namespace Regatta.EndToEnd.Tests

open System.Collections.Generic
open Regatta.Testing.Nodes

/// A worker's request. Each key belongs to one worker, and every value is written at most once.
type Change =
    /// One pair is a put, several are one transaction.
    | Write of (string * string) list
    /// Only of a key that exists as far as its worker knows.
    | Remove of string

type Outcome =
    | Acknowledged of revision: int64
    /// The reply says that the call had no effect.
    | Refused of reason: string
    /// The call took effect once or never; the client cannot know.
    | Unknown of reason: string

/// One call of one worker. Times are ticks of one monotonic clock.
type Operation = { Change: Change; StartedAt: int64; EndedAt: int64; Outcome: Outcome }

/// The reason why the state after a crash does not follow from the calls. One case for each kind of defect.
type Violation =
    | Lost of key: string * expected: StoredValue option * actual: StoredValue option
    | Torn of pairs: (string * string) list
    | Uninvited of key: string * actual: StoredValue
    | RevisionTwice of revision: int64
    | RevisionOutside of revision: int64 * from: int64 * upTo: int64
    | RevisionsMissing of expected: int64 * actual: int64
    | OutOfOrder of earlier: int64 * later: int64
    | AfterUnknown of worker: int

/// The result of a correct run.
type RoundResult =
    {
        Acknowledged: int
        Refused: int
        Unknown: int
        UnknownButApplied: int
        /// The changes of those, with their revisions where the keys tell them.
        AppliedUnknown: (Change * int64 option) list
        /// Calls of unknown outcome that have not happened so far: they may still be on their way.
        Pending: Operation list
        State: TableState
    }

/// Compares the acknowledged calls with the node's state. Input: the state before, each worker's calls in order, and the state afterwards.
/// Every key must have exactly the value that follows from the acknowledged calls and the unknown ones that took effect. Their revisions
/// must be those between the two states, each once. So this detects lost, repeated, partial and reordered writes.
module History =
    let private apply revision change (keys: Map<string, StoredValue>) =
        let write keys (key, value) =
            let stored =
                match Map.tryFind key keys with
                | Some old when old.Modified = revision -> { old with Value = value }
                | Some old -> { old with Value = value; Modified = revision; Version = old.Version + 1L }
                | None -> { Value = value; Created = revision; Modified = revision; Version = 1L }

            Map.add key stored keys

        match change with
        | Write pairs -> List.fold write keys pairs
        | Remove key -> Map.remove key keys

    /// What became of a call with an unknown outcome: its revision where the keys tell it.
    type private Fate =
        | AppliedUnknown of revision: int64 option
        | NeverHappened
        | HalfHappened

    let private effectOf (actual: Map<string, StoredValue>) change =
        match change with
        | Remove key -> if Map.containsKey key actual then NeverHappened else AppliedUnknown None
        | Write pairs ->
            let storedPairs =
                pairs |> List.choose (fun (key, value) -> Map.tryFind key actual |> Option.filter (fun stored -> stored.Value = value))

            match storedPairs with
            | [] -> NeverHappened
            | first :: rest when rest.Length + 1 = pairs.Length && rest |> List.forall (fun s -> s.Modified = first.Modified) ->
                AppliedUnknown(Some first.Modified)
            | _ -> HalfHappened

    /// An operation that got its revision before one that had ended when it began, for writes in the order of their revisions.
    let private outOfOrder (writes: (int64 * Operation) list) =
        let latest = Array.ofList (List.sortBy fst writes)
        let violations = List()
        let mutable begun = (0L, System.Int64.MinValue)

        for revision, operation in latest do
            if operation.EndedAt < snd begun then violations.Add(OutOfOrder(fst begun, revision))

            if operation.StartedAt > snd begun then begun <- revision, operation.StartedAt

        List.ofSeq violations

    let private acknowledged (operations: Operation list) =
        operations
        |> List.choose (fun operation ->
            match operation.Outcome with
            | Acknowledged revision -> Some(revision, operation)
            | Refused _
            | Unknown _ -> None)

    let private unknown (operations: Operation list) = operations |> List.filter (fun operation -> operation.Outcome.IsUnknown)

    let private keysOf change =
        match change with
        | Write pairs -> List.map fst pairs
        | Remove key -> [ key ]

    /// A worker does not use keys after a call of unknown outcome, because later calls could not be checked.
    let private afterUnknown worker (operations: Operation list) =
        let step (undecided, isBroken) operation =
            let keys = Set.ofList (keysOf operation.Change)
            let broken = isBroken || not (Set.isEmpty (Set.intersect undecided keys))
            (if operation.Outcome.IsUnknown then Set.union undecided keys else undecided), broken

        if snd (List.fold step (Set.empty, false) operations) then [ AfterUnknown worker ] else []

    let private revisions (before: TableState) (actual: TableState) applied revisions =
        let outside = revisions |> List.filter (fun r -> r <= before.Revision || r > actual.Revision)
        let twice = revisions |> List.countBy id |> List.filter (fun (_, count) -> count > 1)
        let expected = before.Revision + int64 applied

        List.concat
            [ outside |> List.map (fun revision -> RevisionOutside(revision, before.Revision + 1L, actual.Revision))
              twice |> List.map (fst >> RevisionTwice)
              (if expected = actual.Revision then [] else [ RevisionsMissing(expected, actual.Revision) ]) ]

    let private differences (expected: Map<string, StoredValue>) (actual: Map<string, StoredValue>) =
        let lost =
            expected
            |> Map.toList
            |> List.choose (fun (key, stored) ->
                match Map.tryFind key actual with
                | Some same when same = stored -> None
                | other -> Some(Lost(key, Some stored, other)))

        let unexpected =
            actual
            |> Map.toList
            |> List.choose (fun (key, stored) -> if Map.containsKey key expected then None else Some(Uninvited(key, stored)))

        lost @ unexpected

    /// The result, or all violations. `pending`: the open calls of the previous run, each of which may have taken effect since.
    let checkAfter
        (pending: Operation list)
        (before: TableState)
        (workers: Operation list list)
        (actual: TableState)
        : Result<RoundResult, Violation list> =
        let all = List.concat workers
        let acks = acknowledged all
        let effects = pending @ unknown all |> List.map (fun operation -> operation, effectOf actual.Keys operation.Change)

        let torn =
            effects
            |> List.choose (fun (operation, effect) ->
                match operation.Change, effect with
                | Write pairs, HalfHappened -> Some(Torn pairs)
                | _ -> None)

        let applied =
            effects
            |> List.choose (fun (operation, effect) ->
                match effect with
                | AppliedUnknown revision -> Some(operation.Change, revision)
                | NeverHappened
                | HalfHappened -> None)

        // Keys belong to one worker each, and an unknown call is the last of its keys: acknowledged ones first is the right order per key.
        let expected = List.fold (fun keys (revision, operation) -> apply revision operation.Change keys) before.Keys acks

        let expected =
            applied |> List.fold (fun keys (change, revision) -> apply (defaultArg revision actual.Revision) change keys) expected

        let violations =
            List.concat
                [ List.concat (List.mapi afterUnknown workers)
                  torn
                  revisions before actual (acks.Length + applied.Length) (List.map fst acks @ List.choose snd applied)
                  outOfOrder acks
                  differences expected actual.Keys ]

        if violations.IsEmpty then
            Ok
                { Acknowledged = acks.Length
                  Refused = all |> List.filter _.Outcome.IsRefused |> List.length
                  Unknown = effects.Length - pending.Length
                  UnknownButApplied = applied.Length
                  AppliedUnknown = applied
                  Pending = effects |> List.filter (fun (_, effect) -> effect.IsNeverHappened) |> List.map fst
                  State = actual }
        else
            Error violations

    /// As `checkAfter`, where nothing was open.
    let check before workers actual = checkAfter [] before workers actual
