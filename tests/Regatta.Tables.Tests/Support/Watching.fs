/// Observes commits and messages for the safety checks.
module Regatta.Tables.Tests.Watching

open System
open DotNext.Net.Cluster.Consensus.Raft
open Regatta.Transport
open Regatta.RaftLog.Log
open Regatta.Raft.DotNext
open Regatta.Tables.Groups
open Regatta.RaftLog.Tests.LogContents
open Regatta.Tables.Tests.SafetyChecks

/// Observes one run of a group on a node: its initial state and its commits.
let watchGroup (checks: SafetyChecks) (node: int64) (group: TableGroup) =
    let entries = group.Log
    let id = group.GroupId
    let gate = obj ()
    let mutable seen = 0L
    let committing = entries.OnCommit

    let checkCommits () =
        lock gate (fun () ->
            seen <- max seen (entries.Bounds.FirstIndex - 1L)
            let fresh = entries.ReadCommitted(seen + 1L, Int64.MaxValue)

            let contents = [ for stored in fresh -> { Term = stored.Term; Hash = hashOf stored.Payload } ]

            checks.Committed(node, id, seen + 1L, contents, entries.Term)
            seen <- seen + int64 contents.Length)

    checks.CheckOpened(node, id, read entries)

    entries.OnCommit <-
        (fun () ->
            checkCommits ()
            committing |> Option.ofObj |> Option.iter _.Invoke())

/// Observes the messages between nodes.
type MessageChecker(checks: SafetyChecks, logOf: int64 -> int64 -> EntryLog option) =
    let recordLeader node group term =
        if checks.RecordLeader(node, group, term) then
            // First what is due: more may be committed while the log is read.
            let due = checks.RequiredEntries(group, term)
            logOf node group |> Option.iter (fun entries -> checks.CheckLeaderCompleteness(node, group, term, due, read entries))

    interface FaultyNetwork.TrafficObserver with
        member _.OnRequest(from, _, group, method, request) =
            match method with
            | PeerMethod.Append ->
                let append = RaftMessages.DecodeAppend request
                recordLeader from group append.Term
                checks.RecordSent(from, group, append)
            | PeerMethod.InstallSnapshot -> recordLeader from group (RaftMessages.DecodeSnapshot request).Term
            | _ -> ()

        member _.OnReply(_, target, group, method, request, reply) =
            if method = PeerMethod.Append then
                let append = RaftMessages.DecodeAppend request
                let answer = RaftMessages.DecodeAppendReply reply

                match answer.Result with
                | HeartbeatResult.Replicated
                | HeartbeatResult.ReplicatedWithLeaderTerm ->
                    let count = append.Entries.Length
                    let term = if count = 0 then append.PreviousTerm else append.Entries[count - 1].Term
                    checks.RecordAck(target, group, append.PreviousIndex + int64 count, term)
                | _ -> ()
