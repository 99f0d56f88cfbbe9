/// The entries that the tests of a group's log append.
module Regatta.RaftLog.Tests.GroupLogEntries

open Expecto
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures

let payload (number: int64) = [| byte number; byte (number >>> 8); 77uy |]

let large (number: int64) (size: int) = Array.init size (fun i -> byte (number * 31L + int64 i))

/// A log with entries 1..count of the given term, appended as a leader and committed.
let committed (log: GroupFixture) (term: int64) (count: int64) =
    task {
        do! await (log.UpdateTerm term)

        for index in 1L .. count do
            let! appended = awaitResult (log.AppendAsLeader(term, payload index))
            Expect.equal appended index "index"

        let! _ = awaitResult (log.Commit count)
        return ()
    }
