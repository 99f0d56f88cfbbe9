/// Checks Raft's safety properties (Ongaro and Ousterhout, figure 3) on the messages and applied entries of a site's nodes while they run.
module Regatta.Tables.Tests.SafetyChecks

open System
open System.Collections.Concurrent
open System.Collections.Generic
open System.Threading
open Regatta.Core
open Regatta.Raft.DotNext
open Regatta.RaftLog.Tests.LogContents

/// A committed entry, and the lowest term in which a node is known to have held it for committed.
[<Struct>]
type private Committed = { Content: EntryDigest; SinceTerm: int64 }

type Stats = { Elections: int; Entries: int; Committed: int; Applied: int }

type SafetyChecks() =
    let gate = Lock()
    let leaders = Dictionary<struct (int64 * int64), int64>()
    let entries = Dictionary<struct (int64 * int64 * int64), struct (uint64 * int64)>()
    let committed = Dictionary<int64, Dictionary<int64, Committed>>()
    let applied = Dictionary<struct (int64 * int64), AppliedState>()
    let chains = Dictionary<struct (int64 * int64), ChainHash>()
    let acknowledged = Dictionary<struct (int64 * int64), struct (int64 * int64)>()
    let violations = ConcurrentQueue<string>()
    let recordViolation (what: string) = violations.Enqueue what

    let acknowledgedBy (node: int64) (group: int64) =
        match acknowledged.TryGetValue(struct (node, group)) with
        | true, position -> position
        | _ -> struct (0L, 0L)

    let committedOf (group: int64) =
        match committed.TryGetValue group with
        | true, byIndex -> byIndex
        | _ ->
            let byIndex = Dictionary()
            committed[group] <- byIndex
            byIndex

    /// Log matching, by induction: entries with equal index and term are equal, and follow entries of equal terms.
    let checkEntry (group: int64) (index: int64) (content: EntryDigest) (previous: int64) (location: string) =
        let key = struct (group, index, content.Term)

        match entries.TryGetValue key with
        | true, struct (hash, term) when hash = content.Hash && term = previous -> ()
        | true, _ -> recordViolation $"log matching: group {group}, entry {index} of term {content.Term} is not the same {location}"
        | _ -> entries[key] <- struct (content.Hash, previous)

    let checkLog (group: int64) (log: LogContents) (location: string) =
        let mutable previous = log.SnapshotTerm

        for position in 0 .. log.Contents.Length - 1 do
            let content = log.Contents[position]

            if content.Term < previous then
                recordViolation $"group {group}: terms go down {location}, at entry {log.SnapshotIndex + 1L + int64 position}"

            checkEntry group (log.SnapshotIndex + 1L + int64 position) content previous location
            previous <- content.Term

    member _.Violations = List.ofSeq violations

    /// What others find.
    member _.RecordViolation(what: string) = recordViolation what

    /// A node speaks as the leader of a term. True: for the first time.
    member _.RecordLeader(node: int64, group: int64, term: int64) =
        gate.Enter()

        try
            match leaders.TryGetValue(struct (group, term)) with
            | true, other ->
                if other <> node then
                    recordViolation $"election safety: nodes {other} and {node} both lead group {group} in term {term}"

                false
            | _ ->
                leaders[struct (group, term)] <- node
                true
        finally
            gate.Exit()

    /// Entries that a leader sent.
    member _.RecordSent(node: int64, group: int64, request: AppendRequest) =
        gate.Enter()

        try
            let mutable previous = request.PreviousTerm
            let mutable index = request.PreviousIndex

            for sent in request.Entries do
                index <- index + 1L

                let content = { Term = sent.Term; Hash = hashOf sent.Payload }

                checkEntry group index content previous $"as sent by node {node}"
                previous <- content.Term
        finally
            gate.Exit()

    /// A follower has promised that it has everything up to here on disk.
    member _.RecordAck(node: int64, group: int64, index: int64, term: int64) =
        gate.Enter()

        try
            let struct (knownIndex, knownTerm) = acknowledgedBy node group

            if struct (term, index) > struct (knownTerm, knownIndex) then acknowledged[struct (node, group)] <- struct (index, term)
        finally
            gate.Exit()

    /// The log of a node that has just started: what it had promised is there, unless a later leader took its place.
    member _.CheckOpened(node: int64, group: int64, log: LogContents) =
        gate.Enter()

        try
            checkLog group log $"on node {node} at its start"
            let struct (index, term) = acknowledgedBy node group

            let hasEntry =
                match log.At index with
                | Some content -> content.Term = term
                | None -> index <= log.SnapshotIndex

            if not hasEntry && log.LastTerm <= term then
                recordViolation
                    $"durability: node {node} acknowledged entry {index} of term {term} in group {group}, and its log ends at {log.Last} of term {log.LastTerm}"
        finally
            gate.Exit()

    member _.CheckLog(node: int64, group: int64, log: LogContents) =
        gate.Enter()

        try
            checkLog group log $"on node {node}"
        finally
            gate.Exit()

    /// Entries from `first` on that a node holds for committed, in its term.
    member _.Committed(node: int64, group: int64, first: int64, contents: EntryDigest list, term: int64) =
        gate.Enter()

        try
            let byIndex = committedOf group

            contents
            |> List.iteri (fun position content ->
                let index = first + int64 position

                match byIndex.TryGetValue index with
                | true, before when before.Content <> content ->
                    recordViolation
                        $"group {group}: node {node} holds entry {index} of term {content.Term} for committed, others that of term {before.Content.Term}"
                | true, before -> byIndex[index] <- { before with SinceTerm = min before.SinceTerm term }
                | _ -> byIndex[index] <- { Content = content; SinceTerm = term })
        finally
            gate.Exit()

    /// What a leader of this term must have.
    member _.RequiredEntries(group: int64, term: int64) =
        gate.Enter()

        try
            [| for pair in committedOf group do
                   if pair.Value.SinceTerm < term then struct (pair.Key, pair.Value.Content) |]
        finally
            gate.Exit()

    /// Leader completeness: the log of a leader against what was committed before its term.
    member checks.CheckLeaderCompleteness
        (node: int64, group: int64, term: int64, due: struct (int64 * EntryDigest) array, log: LogContents)
        =
        checks.CheckLog(node, group, log)

        for struct (index, content) in due do
            if index > log.SnapshotIndex && log.At index <> Some content then
                recordViolation
                    $"leader completeness: node {node} leads group {group} in term {term} without the committed entry {index} of term {content.Term}"

    /// State machine safety: the same index and the same revision is the same state on every node.
    member _.Applied(node: int64, group: int64, state: AppliedState) =
        gate.Enter()

        try
            match applied.TryGetValue(struct (group, state.Index)) with
            | true, other ->
                if other <> state then
                    recordViolation $"state machine safety: node {node} applied {state} in group {group}, others {other}"
            | _ -> applied[struct (group, state.Index)] <- state

            match chains.TryGetValue(struct (group, state.Revision)) with
            | true, chain ->
                if chain <> state.Chain then
                    recordViolation $"state machine safety: node {node} has another history at revision {state.Revision} of group {group}"
            | _ -> chains[struct (group, state.Revision)] <- state.Chain
        finally
            gate.Exit()

    member _.Stats =
        gate.Enter()

        try
            { Elections = leaders.Count
              Entries = entries.Count
              Committed = Seq.sumBy (fun (byIndex: Dictionary<int64, Committed>) -> byIndex.Count) committed.Values
              Applied = applied.Count }
        finally
            gate.Exit()
