namespace Regatta.Chaos

open Regatta.Spec

/// Everything that was observed of one incarnation of a table, since its creation.
[<NoComparison; NoEquality>]
type Observations =
    {
        InitialState: State
        /// The table after the last revision, according to the specification.
        FinalState: State
        /// The effects of each revision.
        Records: (Revision * Effect list) list
        /// Number of newest revisions that every node must keep in its changelog.
        RetainedRevisions: Revision
        Calls: RecordedCall list
        Watches: WatchHistory list
        Promises: LeasePromise list
    }

/// A violation: the reason, and the calls that show it with a few related ones; no calls if the check does not use them.
type Finding = { Check: string; Why: string; Core: RecordedCall list }

module Observations =
    let private incarnation = { History = System.Guid.Empty; Number = 1L }

    /// While another site may lead, the first site's nodes answer reads as those of a follower site: linearizable among themselves.
    let withLeaderAway (away: (float * float) list) (calls: RecordedCall list) =
        let isAway (call: Observation) =
            away |> List.exists (fun (from, until) -> float call.Began / 1e6 < until && float call.Ended / 1e6 > from)

        [ for call in calls do
              match call.Observation.Request with
              | Request.Read query when isAway call.Observation ->
                  { call with Observation = { call.Observation with Request = Request.LocalRead query } }
              | _ -> call ]

    /// What no client has asked for: a site that begins to lead adds a revision without effects, and keys of leases and locks end.
    let private isSystemCommand command =
        let isSystemOp op =
            match op with
            | Op.Put put -> Leases.isLockKey put.Key
            | Op.Delete delete -> Leases.isLockKey delete.Range.Key || Leases.isLeaseKey delete.Range.Key
            | Op.Range _ -> false

        match command with
        | Command.Dummy -> true
        | Command.Put put -> isSystemOp (Op.Put put)
        | Command.Delete delete -> isSystemOp (Op.Delete delete)
        | Command.Txn txn -> List.forall isSystemOp txn.Success

    let private systemCall command reply =
        { Observation =
            { Client = -1
              Request = Request.Write command
              Began = 0L
              Ended = System.Int64.MaxValue
              // A revision without effects may also be a client's.
              Outcome = if command = Command.Dummy then Outcome.Unknown else Outcome.Answered reply }
          Kind = "site"
          Client = "a site"
          NodeId = { Site = 0; Node = 0 }
          InSession = false
          Staleness = None
          StalenessLimit = None
          SessionRevision = 0L
          Failure = "" }

    /// Creates the observations from the commands in the leader site's changelogs.
    let create (commands: (Revision * Command) list) retained calls watches =
        let first = Table.create incarnation

        let systemCalls, last =
            commands
            |> List.mapFold
                (fun state (_, command) ->
                    let next, reply = Table.apply state command
                    (if isSystemCommand command then [ systemCall command reply ] else []), next)
                first

        { InitialState = first
          FinalState = last
          Records = Map.toList last.Changelog.Records
          RetainedRevisions = retained
          Calls = List.concat systemCalls @ calls
          Watches = watches
          Promises = [] }
