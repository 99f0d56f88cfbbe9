module Regatta.RaftLog.Tests.VoteTallyTests

open Expecto
open Regatta.Raft.DotNext

/// Whether a vote of this many members is decided after each answer.
let private decided members answers =
    let tally = VoteTally members

    [ for isFor in answers do
          tally.RecordVote isFor
          tally.Decided.IsCancellationRequested ]

let tests =
    testList
        "vote tallies"
        [ for members, answers, expected in
              [ 1, [ true ], [ true ]
                1, [ false ], [ true ]
                3, [ true; true; true ], [ false; true; true ]
                3, [ true; false; true ], [ false; false; true ]
                3, [ false; true; false ], [ false; false; true ]
                3, [ false; false ], [ false; true ]
                5, [ true; true; false; false; true ], [ false; false; false; false; true ]
                5, [ true; true; false; false; false ], [ false; false; false; false; true ]
                5, [ false; false; false ], [ false; false; true ]
                4, [ false; false ], [ false; true ]
                4, [ true; true; true ], [ false; false; true ] ] do
              testCase $"of {members} members, answered %A{answers}: complete when the others cannot change the result" (fun () ->
                  Expect.equal (decided members answers) expected "after each answer")
          testCase "a second request of the same kind to a member starts the next tally" (fun () ->
              let tallies = CurrentVoteTally 3
              let first = tallies.Register 1L
              Expect.isTrue (obj.ReferenceEquals(first, tallies.Register 2L)) "another member: the same question"
              let second = tallies.Register 1L
              Expect.isFalse (obj.ReferenceEquals(first, second)) "asked again"
              Expect.isTrue (obj.ReferenceEquals(second, tallies.Register 2L)) "the next question, for all"
              Expect.isTrue (obj.ReferenceEquals(second, tallies.Register 3L)) "a member that was not asked"
              let third = tallies.Register 1L
              Expect.isFalse (obj.ReferenceEquals(second, third)) "who was the first to be asked the question is asked a third one"
              second.RecordVote true
              second.RecordVote true
              Expect.isFalse first.Decided.IsCancellationRequested "answers count for one question") ]
