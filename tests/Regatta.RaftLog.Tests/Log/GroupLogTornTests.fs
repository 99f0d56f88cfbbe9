/// Tests of a log after the node has crashed in any group commit of a follower's truncations.
module Regatta.RaftLog.Tests.GroupLogTornTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.RaftLog.Log
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.RaftLog.Tests.LogContents

/// Allows this number of group commits to reach the disk, and fails all later ones.
let private failingAfter (groupCommits: int) =
    let mutable left = groupCommits

    Action(fun () -> if Interlocked.Decrement &left < 0 then raise (IO.IOException "a test pulls the plug"))

let private payload (term: int64) (index: int64) = BitConverter.GetBytes(term * 1000L + index)

/// Three leaders, each with a shorter log than the one before: what a follower is sent, one message after the other.
let private messages = [ 1L, 1L, 9; 2L, 4L, 3; 3L, 5L, 1; 4L, 2L, 2 ]

/// The terms that the log had whenever all of it was on disk, oldest first, as far as it came.
let private follow (directory: string) (groupCommits: int) =
    task {
        use failStop = new FailStop()
        use store = RaftLogStore.Open(directory, smallLog, failStop, failingAfter groupCommits)
        let entries = EntryLog(store, 7L)
        entries.Open nothingApplied
        let mutable durableTerms = [ [] ]

        try
            for term, start, count in messages do
                let! _ =
                    entries
                        .SetTermAsync(fun hardState -> HardState(term, hardState.Vote, hardState.SnapshotIndex, hardState.SnapshotTerm))
                        .AsTask()

                let records =
                    [| for index in start .. start + int64 count - 1L -> LogRecord.Create(term, false, ReadOnlySpan(payload term index)) |]

                do! entries.ReserveUnsyncedBytesAsync(records |> Array.sumBy _.LongLength, CancellationToken.None).AsTask()
                let kept = durableTerms.Head |> List.truncate (int start - 1)
                // From here on the next state is possible, too: it may be on disk without an acknowledgement.
                durableTerms <- (kept @ List.replicate count term) :: durableTerms
                do! await (entries.AppendFromLeader(ReadOnlySpan records, start))

            return durableTerms, true
        with :? IO.IOException ->
            return durableTerms, false
    }

let private crashes =
    taskCase "is, after a crash in any group commit, in the state before or after a truncation: terms never decrease"
    <| fun () ->
        task {
            let mutable groupCommits = 0
            let mutable complete = false

            while not complete do
                use directory = new TempDirectory()
                let! durableTerms, ended = follow (directory.PathOf "log") groupCommits
                use failStop = new FailStop()
                use store = openStore (directory.PathOf "log") failStop None
                let entries = EntryLog(store, 7L)
                // Refuses terms that go down.
                entries.Open nothingApplied
                let found = [ for content in (read entries).Contents -> content.Term ]
                let possible = if ended then [ durableTerms.Head ] else List.truncate 2 durableTerms
                Expect.contains possible found $"after {groupCommits} rounds"
                complete <- ended
                groupCommits <- groupCommits + 1

            Expect.isGreaterThan groupCommits (2 * messages.Length) "each message is two rounds, one of the term and one of the entries"
        }

let tests = testList "GroupLog" [ testList "torn" [ crashes ] ]
