/// R1: a revision number never gets a second meaning.
module Regatta.Recovery.Tests.RevisionTests

open Expecto

let tests =
    testList
        "revisions"
        [ drill "a planned promotion continues with the next revisions" (fun fleet ->
              task {
                  let! leader = fleet.Leader()
                  let! follower = fleet.Follower leader
                  let! before = leader.Put("a", "1")
                  do! follower.Reaches before
                  do! follower.Run "site promote" |> succeeds
                  let! after = leader.Put("a", "2")
                  Expect.equal after (before + 2L) "only the epoch has taken a revision"
              }) ]
