namespace Regatta.Spec

/// The reason why the clients' observations are not strictly serializable.
type Anomaly =
    /// An acknowledged write has a revision that the table does not have.
    | Lost of Observation
    | TwoAtOneRevision of Observation * Observation
    /// An acknowledged write has a revision at which the table has another change.
    | OtherEffects of Observation
    /// The table has a change that no client requested, or one more often than requested.
    | Uninvited of Revision
    /// An answer does not match the state at its revision.
    | WrongAnswer of Observation * expected: Reply
    /// The changelog's record of this revision is not a possible effect of a command, or the previous one is missing.
    | Misrecorded of Revision
    /// A read of a revision that the table does not have.
    | NoSuchState of Observation
    /// One call ended before the other started, but has the higher revision.
    | OutOfOrder of earlier: Observation * later: Observation

/// Checks the clients' observations of a table against its changelog. Revisions determine the order of effects, so no search is needed:
/// each revision is the effect of one call on the previous state, each answer matches the state at its revision, and calls that do not
/// overlap have revisions in the order of time. If the check passes, the table was strictly serializable. O(n log n).
module Serializability =
    let private effectsAt revision (state: State) = Map.find revision state.Changelog.Records

    /// The effects that a command would have at a state.
    let private effectsOf state command =
        let next, _ = Table.apply state command
        effectsAt next.Revision next

    let private indexOf (states: State array) (revision: Revision) = int (revision - states[0].Revision)
    let private hasRevision states revision = let i = indexOf states revision in i >= 0 && i < states.Length

    /// All states from the first one on, as long as the records are consecutive.
    let states (first: State) (records: (Revision * Effect list) list) =
        let consecutive =
            records |> Seq.indexed |> Seq.takeWhile (fun (i, (revision, _)) -> revision = first.Revision + int64 i + 1L)

        consecutive |> Seq.map snd |> Seq.scan Table.replay first |> Array.ofSeq

    let private answered calls = calls |> List.choose (fun call -> Observation.reply call |> Option.map (fun reply -> call, reply))
    let private isMutation call = Observation.write call |> Option.exists Command.mutates

    /// An acknowledged write must have exactly the effects of its revision.
    let private checkWrite (states: State array) (call, reply: Reply) command =
        if not (hasRevision states reply.Revision) || reply.Revision = states[0].Revision then
            Some(Lost call)
        else
            let index = indexOf states reply.Revision
            let before, after = states[index - 1], states[index]
            let next, expected = Table.apply before command

            if effectsAt next.Revision next <> effectsAt after.Revision after then Some(OtherEffects call)
            elif reply <> expected then Some(WrongAnswer(call, expected))
            else None

    let private checkRead (states: State array) (call, reply: Reply) query =
        if not (hasRevision states reply.Revision) then
            Some(NoSuchState call)
        else
            let expected = Table.query states[indexOf states reply.Revision] query
            if reply <> expected then Some(WrongAnswer(call, expected)) else None

    let private checkReply states (call, reply) =
        match call.Request with
        | Request.Write(Command.Txn txn) when Txn.isReadOnly txn -> checkRead states (call, reply) (Query.Txn txn)
        | Request.Write command -> checkWrite states (call, reply) command
        | Request.Read query
        | Request.LocalRead query -> checkRead states (call, reply) query

    let private misrecorded (states: State array) (records: (Revision * Effect list) list) =
        records
        |> List.filter (fun (revision, effects) ->
            not (hasRevision states revision) || effectsAt revision states[indexOf states revision] <> effects)
        |> List.map (fst >> Misrecorded)

    let private duplicateRevisions (changes: (Observation * Reply) list) =
        changes
        |> List.groupBy (fun (_, reply) -> reply.Revision)
        |> List.choose (fun (_, calls) ->
            match calls with
            | (a, _) :: (b, _) :: _ -> Some(TwoAtOneRevision(a, b))
            | _ -> None)

    /// The values that a command puts in either branch.
    let private valuesOf command =
        let puts =
            List.choose (function
                | Op.Put put -> Some put.Value
                | Op.Delete _
                | Op.Range _ -> None)

        match command with
        | Command.Put put -> [ put.Value ]
        | Command.Txn txn -> puts txn.Success @ puts txn.Failure
        | Command.Delete _
        | Command.Dummy -> []

    /// Revisions that no client received, without those that calls of unknown outcome explain: such a call would have had exactly this
    /// effect on the previous state, and started before the revision was visible. If several calls match, they are assigned so that as many
    /// revisions as possible are explained (Kuhn's matching).
    let private unexplainedRevisions (states: State array) (replies: (Observation * Reply) list) calls =
        let acknowledged = replies |> List.filter (fst >> isMutation) |> List.map (fun (_, reply) -> reply.Revision) |> Set.ofList

        let before =
            Observation.lastBefore snd (fun (call, _) -> call.Ended) (replies |> List.map (fun (call, reply) -> call, reply.Revision))

        // Each call with the greatest revision seen by calls that ended before its start.
        let candidates =
            [| for call in calls |> List.filter (fun call -> isMutation call && call.Outcome = Outcome.Unknown) |> List.sortBy _.Began ->
                   Option.get (Observation.write call), before call.Began |> Option.map snd |> Option.defaultValue 0L |]

        // A value identifies the calls that may have written it.
        let byValue =
            candidates
            |> Seq.indexed
            |> Seq.collect (fun (i, (command, _)) -> valuesOf command |> Seq.distinct |> Seq.map (fun value -> value, i))
            |> Seq.groupBy fst
            |> Seq.map (fun (value, indexes) -> value, indexes |> Seq.map snd |> List.ofSeq)
            |> Map.ofSeq

        let allCandidates = [ 0 .. candidates.Length - 1 ]

        let candidatesFor (state: State) =
            let effects = effectsAt state.Revision state
            let previous = states[indexOf states state.Revision - 1]

            let writers =
                match
                    effects
                    |> List.tryPick (function
                        | Effect.Put(_, entry) -> Some entry.Value
                        | Effect.Delete _ -> None)
                with
                | Some value -> Map.tryFind value byValue |> Option.defaultValue []
                | None -> allCandidates

            writers
            |> List.filter (fun i -> let command, seen = candidates[i] in seen < state.Revision && effectsOf previous command = effects)

        let unacknowledged = states[1..] |> Array.filter (fun state -> not (acknowledged.Contains state.Revision))
        let choices = unacknowledged |> Array.map candidatesFor
        let takenBy = Array.create candidates.Length -1

        let rec tryMatch (tried: System.Collections.Generic.HashSet<int>) revision =
            choices[revision]
            |> List.exists (fun candidate ->
                tried.Add candidate
                && (takenBy[candidate] < 0 || tryMatch tried takenBy[candidate])
                && (takenBy[candidate] <- revision
                    true))

        [ for index in 0 .. unacknowledged.Length - 1 do
              if not (tryMatch (System.Collections.Generic.HashSet()) index) then Uninvited unacknowledged[index].Revision ]

    let private checkRealTimeOrder (replies: (Observation * Reply) list) =
        let ended = replies |> List.map (fun (call, reply) -> call, reply.Revision)

        let isLocal call =
            match call.Request with
            | Request.LocalRead _ -> true
            | _ -> false
        // A local read only has to be a state that later calls do not fall behind.
        let begun = ended |> List.filter (fst >> isLocal >> not) |> List.sortBy (fun (call, _) -> call.Began)
        let before = Observation.lastBefore snd (fun (call, _) -> call.Ended) ended

        begun
        |> List.choose (fun (call, revision) ->
            match before call.Began with
            | Some(earlier, seen) when seen > revision || (seen = revision && isMutation call) -> Some(OutOfOrder(earlier, call))
            | _ -> None)

    /// The violations; if there are none, the history is strictly serializable. `first` is the table before all calls; the records are
    /// those of every later revision.
    let check (first: State) (records: (Revision * Effect list) list) (calls: Observation list) : Anomaly list =
        let states = states first records
        let replies = answered calls
        let wrongReplies = List.choose (checkReply states) replies

        duplicateRevisions (List.filter (fst >> isMutation) replies)
        @ misrecorded states records
        @ wrongReplies
        @ unexplainedRevisions states replies calls
        @ checkRealTimeOrder replies
