module Regatta.RaftLog.Tests.GroupLogModelTests

open System
open System.IO
open Expecto
open Regatta.RaftLog.Log
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.RaftLog.Tests.GroupLogEntries

/// Compares the log with its acknowledged writes, after random appends, truncations, compactions, and crashes that lose unsynced data.
let private random =
    let step (random: Random) (log: GroupFixture) (model: ResizeArray<int64 * byte array>) (commit: int64) (snapshotIndex: int64) =
        task {
            match random.Next 10 with
            | 0 ->
                do! await (log.UpdateTerm(log.PersistentState.Term + 1L))
                return commit, snapshotIndex
            | 1
            | 2 when model.Count > 0 ->
                let upTo = commit + int64 (random.Next(int (int64 model.Count - commit) + 1))
                let! _ = awaitResult (log.Commit upTo)
                return max commit upTo, snapshotIndex
            | 3 when commit > snapshotIndex ->
                let through = snapshotIndex + int64 (random.Next(int (commit - snapshotIndex) + 1))
                do! await (log.Entries.CompactAsync(through, 0L))
                return commit, max snapshotIndex through
            | 4
            | 5 when int64 model.Count > commit ->
                // Another leader replaces a part of what is not committed.
                let start = commit + 1L + int64 (random.Next(int (int64 model.Count - commit)))
                do! await (log.UpdateTerm(log.PersistentState.Term + 1L))
                let items = [ for _ in 0 .. random.Next 4 -> log.PersistentState.Term, large (random.NextInt64()) (random.Next 300) ]
                do! await (log.AppendFromLeader(start, items))
                model.RemoveRange(int start - 1, model.Count - int start + 1)
                model.AddRange items
                return commit, snapshotIndex
            | _ ->
                let items = [ for _ in 0 .. random.Next 4 -> log.PersistentState.Term, large (random.NextInt64()) (random.Next 300) ]
                do! await (log.AppendFromLeader(int64 model.Count + 1L, items))
                model.AddRange items
                return commit, snapshotIndex
        }

    taskCase "a log equals its model over random steps, restarts and crashes"
    <| fun () ->
        task {
            let random = Random Seed.current

            for run in 1 .. Scale.pick 12 200 do
                use directory = new TempDirectory()
                let model = ResizeArray<int64 * byte array>()
                let mutable commit = 0L
                let mutable snapshotIndex = 0L
                let mutable term = 0L

                let options =
                    RaftLogOptions(TailCacheBytes = int64 (random.Next 2000), WriteBufferBytes = (4L <<< 20), BlockCacheBytes = (1L <<< 20))

                for pass in 1..6 do
                    let name = $"seed {Seed.current}, run {run}, life {pass}"
                    let snapshotTerm = if snapshotIndex = 0L then 0L else fst model[int snapshotIndex - 1]
                    let gate = WriteGate()
                    use log = new GroupFixture(directory.Path, Some gate, options, appliedAt snapshotIndex snapshotTerm)
                    Expect.equal log.PersistentState.LastEntryIndex (int64 model.Count) $"{name}: last"
                    Expect.equal log.PersistentState.Term term $"{name}: term"

                    if term = 0L then
                        term <- 1L
                        do! await (log.UpdateTerm term)

                    // What is committed is not stored: a leader finds it out again.
                    let! _ = awaitResult (log.Commit commit)

                    for _ in 1 .. random.Next 25 do
                        let! nextCommit, nextSnapshotIndex = step random log model commit snapshotIndex
                        commit <- nextCommit
                        snapshotIndex <- nextSnapshotIndex
                        term <- log.PersistentState.Term

                    for index in snapshotIndex + 1L .. int64 model.Count do
                        let! read = awaitResult (log.Read(index, index))

                        let expected = Seq.skip (int index - 1) model |> Seq.truncate read.Terms.Length |> List.ofSeq
                        Expect.isNonEmpty read.Terms $"{name}: entry {index} at least"
                        Expect.equal (List.zip read.Terms read.Payloads) expected $"{name}: from entry {index} on"

                    if random.Next 2 = 0 then
                        // A crash: this append was never synced, so it was never acknowledged, and it is gone.
                        gate.Close()
                        let lost = log.AppendFromLeader(int64 model.Count + 1L, [ term, large 1L 100 ])
                        do! await gate.Reached
                        gate.Fail(IOException "crash")
                        do! awaitCompletion lost
                        Expect.isTrue lost.IsFaulted $"{name}: not acknowledged"
        }

let tests = testList "GroupLog" [ random ]
