namespace Regatta.Spec

/// A call of a session, at any site.
type SessionCall =
    {
        Call: Observation
        /// The incarnation of the table that answered.
        Incarnation: Incarnation
        /// The staleness bound in the answer, in the unit of the clock; None: there was none.
        Staleness: int64 option
    }

/// A violation of a session's guarantees.
type SessionViolation =
    /// The answer is not a complete state of the leader site's table.
    | NotAPrefix of Anomaly
    | WentBack of earlier: SessionCall * later: SessionCall
    | OwnWriteMissing of write: SessionCall * read: SessionCall
    /// The answer lacks a write that was acknowledged earlier than its staleness bound.
    | BoundTooLow of read: SessionCall * missing: Observation
    /// The call was answered by another table than the one that the session knew: a deleted one, or one of another history.
    | OtherIncarnation of earlier: SessionCall * later: SessionCall

/// Checks the observations of sessions, for tables of one name at all sites, against the leader site's changelog.
module Sessions =
    let private revision call = Observation.reply call.Call |> Option.map _.Revision |> Option.defaultValue -1L
    let private isAnswered call = (Observation.reply call.Call).IsSome
    let private isWrite call = (Observation.write call.Call).IsSome

    /// Compares with the answers received before the call started: the one with the greatest revision of the newest incarnation, and the
    /// greatest own write.
    let private checkOrder calls =
        let answered = calls |> List.filter isAnswered
        // A newer incarnation is greater than any revision of an earlier one.
        let rank call = (call.Incarnation.Number <<< 40) + revision call
        let lastSeen = Observation.lastBefore rank _.Call.Ended answered
        let lastWrite = Observation.lastBefore rank _.Call.Ended (List.filter isWrite answered)

        [ for later in List.sortBy _.Call.Began answered do
              match lastWrite later.Call.Began, lastSeen later.Call.Began with
              | _, Some earlier when
                  later.Incarnation.History <> earlier.Incarnation.History || later.Incarnation.Number < earlier.Incarnation.Number
                  ->
                  OtherIncarnation(earlier, later)
              | Some write, _ when write.Incarnation = later.Incarnation && revision write > revision later -> OwnWriteMissing(write, later)
              | _, Some earlier when earlier.Incarnation = later.Incarnation && revision earlier > revision later ->
                  WentBack(earlier, later)
              | _ -> () ]

    /// Every write that was acknowledged before the call's start minus the bound must be in the answer. The answer was created after the
    /// start, and its bound counts from then.
    let private checkStaleness calls =
        let writes = calls |> List.filter (fun call -> isAnswered call && isWrite call)

        let bounds =
            [ for call in calls do
                  match call.Staleness with
                  | Some staleness when isAnswered call && not (isWrite call) -> call, call.Call.Began - staleness
                  | _ -> () ]
            |> List.sortBy snd

        let before = Observation.lastBefore revision _.Call.Ended writes

        [ for read, time in bounds do
              match before time with
              | Some write when revision write > revision read && write.Incarnation = read.Incarnation -> BoundTooLow(read, write.Call)
              | _ -> () ]

    /// Returns the first violation, or None. `first` and the records belong to one incarnation of the table; calls to other incarnations
    /// are only checked for their order. The calls must include all writes to that incarnation. A `LocalRead` is answered by the requested
    /// site; a `Read` is global.
    let check (first: State) (records: (Revision * Effect list) list) (calls: SessionCall list) : SessionViolation list =
        let ofThisIncarnation = calls |> List.filter (fun call -> call.Incarnation = first.Incarnation)
        let prefix = Serializability.check first records (ofThisIncarnation |> List.map _.Call) |> List.map NotAPrefix
        let sessions = calls |> List.groupBy _.Call.Client |> List.collect (snd >> checkOrder)
        prefix @ sessions @ checkStaleness ofThisIncarnation
