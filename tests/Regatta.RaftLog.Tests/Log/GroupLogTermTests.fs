/// Tests that a log stores term and vote.
module Regatta.RaftLog.Tests.GroupLogTermTests

open System.Threading
open Expecto
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures

let private terms =
    testList
        "term and vote"
        [ taskCase "are visible only after they are synced"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let gate = WriteGate()
                  use log = new GroupFixture(directory.Path, Some gate)
                  gate.Close()
                  let increment = log.PersistentState.IncrementTermAsync(memberId 1, CancellationToken.None).AsTask()
                  do! await gate.Reached
                  Expect.isFalse increment.IsCompleted "not before the sync"
                  Expect.equal log.PersistentState.Term 0L "nobody sees the term"
                  Expect.isTrue (log.MayVoteFor 2) "nor the vote"
                  gate.Open()
                  let! term = awaitResult increment
                  Expect.equal (term, log.PersistentState.Term) (1L, 1L) "the term"
                  Expect.isFalse (log.MayVoteFor 2) "voted for 1"
              }

          taskCase "are preserved by a restart"
          <| fun () ->
              task {
                  use directory = new TempDirectory()

                  do!
                      task {
                          use log = new GroupFixture(directory.Path)
                          do! await (log.UpdateTerm 7L)
                          do! await (log.PersistentState.UpdateVotedForAsync(memberId 3, CancellationToken.None).AsTask())
                          do! await (log.PersistentState.UpdateTermAsync(8L, false, CancellationToken.None).AsTask())
                      }

                  use log = new GroupFixture(directory.Path)
                  Expect.equal log.PersistentState.Term 8L "term"
                  Expect.isTrue (log.MayVoteFor 3) "the vote"
                  Expect.isFalse (log.MayVoteFor 4) "no other"
                  do! await (log.UpdateTerm 9L)
                  Expect.isTrue (log.MayVoteFor 4) "a new term is a new vote"
              }

          taskCase "do not decrease"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use log = new GroupFixture(directory.Path)
                  do! await (log.UpdateTerm 7L)
                  let! _ = failure (log.UpdateTerm 6L)
                  Expect.equal log.PersistentState.Term 7L "term"
              } ]

let tests = testList "GroupLog" [ terms ]
