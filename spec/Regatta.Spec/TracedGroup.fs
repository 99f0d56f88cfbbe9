/// The trace checker's state of a group and its nodes' log databases. Logs are not stored as lists: while a trace is valid, a log is
/// identified by its last entry, and a term's entries follow the log that its leader had when it was elected.
module internal Regatta.Spec.TracedGroup

open System.Collections.Generic
open Regatta.Spec.RaftTrace

let emptyLog = { Index = 0L; Term = 0L }
let emptyState = { Term = 0L; Vote = 0L; Snapshot = emptyLog; Log = emptyLog }

/// A term with a leader: the end of the leader's log at its election, and now.
type Leadership = { Leader: int64; Base: LogPosition; mutable Last: int64 }

/// The promises of a lost disk: acknowledged entries that were committed, and votes, whose term the candidate knows. Excludes candidates
/// whose disks were lost since.
type LostPromises = { MinIndex: int64; Terms: Map<int64, int64> }

/// A group on a node.
type Member() =
    member val Current = emptyState with get, set
    member val OnDisk = emptyState with get, set
    member val Commit = 0L with get, set
    member val Applied = 0L with get, set
    /// The term in which it is leader; 0: none.
    member val LeaderTerm = 0L with get, set
    /// The minimum state for its recovery after it has lost its disk.
    member val Promises: LostPromises option = None with get, set

type Group() =
    member val Members = Dictionary<int64, Member>()
    member val Terms = Dictionary<int64, Leadership>()
    member val Checksums = Dictionary<struct (int64 * int64), uint64>()
    /// By candidate and term: the end of its log at the start of the election.
    member val CandidateLogs = Dictionary<struct (int64 * int64), LogPosition>()
    /// By candidate and term: the nodes whose votes are on disk.
    member val Votes = Dictionary<struct (int64 * int64), Set<int64>>()
    /// By member and term: the index that the member has acknowledged, and the one that the leader knows.
    member val Matched = Dictionary<struct (int64 * int64), int64>()
    member val Counted = Dictionary<struct (int64 * int64), int64>()
    /// By node and earlier term: the index up to which its log matched that term's leader.
    member val MatchAtTermEnd = Dictionary<struct (int64 * int64), int64>()
    /// By node and term: its vote, also of lost disks.
    member val VotedFor = Dictionary<struct (int64 * int64), int64>()
    member val AppliedStates = Dictionary<int64, RevisionHash>()
    /// The committed entries.
    member val LastCommitted = emptyLog with get, set

    member group.Member node =
        match group.Members.TryGetValue node with
        | true, existing -> existing
        | _ ->
            let fresh = Member()
            group.Members[node] <- fresh
            fresh

    /// The term of a log's entry; None: the log is shorter.
    member group.TermAt (log: LogPosition) index =
        let rec back term =
            let before = group.Terms[term].Base
            if index > before.Index then term else back before.Term

        if index > log.Index || index < 0L then None
        elif index = 0L then Some 0L
        else Some(back log.Term)

    member group.LogsMatch (a: LogPosition) (b: LogPosition) index =
        index <= a.Index && index <= b.Index && group.TermAt a index = group.TermAt b index

    member group.LogOf term =
        match group.Terms.TryGetValue term with
        | true, won when won.Last > won.Base.Index -> Some { Index = won.Last; Term = term }
        | true, won -> Some won.Base
        | _ -> None

    /// The last index at which two logs match.
    member group.LastCommonIndex (a: LogPosition) (b: LogPosition) =
        let rec down index = if group.TermAt a index = group.TermAt b index then index else down (index - 1L)
        down (min a.Index b.Index)

    member group.Prefix (log: LogPosition) index = { Index = index; Term = group.TermAt log index |> Option.defaultValue 0L }
    member group.IsCommitted(position: LogPosition) = group.TermAt group.LastCommitted position.Index = Some position.Term

/// One node's log database, over all runs of the node.
type Database() =
    member val Members = 0L with get, set
    member val LineNumber = 0L with get, set
    member val Synced = 0L with get, set
    member val Taken = 0L with get, set
    member val Queued = List<struct (int64 * LogState)>() with get, set
    member val GroupCommits = Queue<struct (int64 * List<struct (int64 * LogState)>)>()
