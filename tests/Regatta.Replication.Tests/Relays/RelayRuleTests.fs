/// The rules of docs/design/replication.md#relays, without nodes.
module Regatta.Replication.Tests.RelayRuleTests

open System
open System.Collections.Generic
open Expecto
open Regatta.Core
open Regatta.Replication.Feed
open Regatta.Replication.Relays

let private epoch (number: int) = SiteEpoch(int64 number, Guid.Empty, Guid.Empty)

let private seconds (count: float) = TimeSpan.FromSeconds count

/// The staleness of the tables 0, 1, ... in seconds.
let private offer (staleness: float list) =
    UpstreamOffer(staleness |> List.mapi (fun table age -> int64 table, seconds age) |> readOnlyDict)

/// Where a node moves while the offers stay the same, and after how many seconds.
let private simulateMove (local: float list) (current: int) (offers: UpstreamOffer list) =
    let choice = UpstreamSwitchPolicy(seconds 2.)
    let candidates = offers |> List.mapi (fun rank candidateOffer -> UpstreamCandidate(rank, candidateOffer))

    [ 0..60 ]
    |> List.tryPick (fun now ->
        choice.Choose(offer local, candidates, current, seconds now, seconds now)
        |> Option.ofNullable
        |> Option.map (fun next -> next, now))

let private choices =
    let fetching = UpstreamOffer((offer [ 0. ]).StalenessByGroup, TablesStillSyncing = HashSet [ 1L ])

    [ "takes the first upstream that answers at once", simulateMove [ 9. ] -1 [ offer []; offer [ 0.5 ]; offer [ 0. ] ], Some(1, 0)
      "leaves an upstream that does not answer", simulateMove [ 1. ] 0 [ offer []; offer [ 0.5 ]; offer [ 0. ] ], Some(1, 1)
      "stays if all are stale", simulateMove [ 9. ] 0 [ offer [ 9. ]; offer [ 8. ] ], None
      "does not move to an upstream that is staler than itself", simulateMove [ 3. ] 0 [ offer []; offer [ 9. ] ], None
      "leaves for one table although another is stale everywhere",
      simulateMove [ 99.; 3. ] 0 [ offer [ 99.; 3. ]; offer [ 99.; 0. ] ],
      Some(1, 1)
      "leaves a relay that lacks a table", simulateMove [ 0.; 9. ] 0 [ offer [ 0. ]; offer [ 0.; 0. ] ], Some(1, 1)
      "leaves a failed relay that alone has deleted tables",
      simulateMove [ 9.; 9.; 9. ] 0 [ offer [ 9.; 9.; 9. ]; offer [ 0. ] ],
      Some(1, 1)
      "waits for a relay that fetches a table", simulateMove [ 0.; 9. ] 0 [ fetching; offer [ 0.; 0. ] ], Some(1, 30)
      "returns to the preferred upstream", simulateMove [ 0. ] 1 [ offer [ 0.5 ]; offer [ 0. ] ], Some(0, 2)
      "does not return to one that nearly lags", simulateMove [ 0. ] 1 [ offer [ 1.5 ]; offer [ 0. ] ], None ]
    |> List.map (fun (name, actual, expected) -> test $"a node {name}" { Expect.equal actual expected "candidate and second" })

let private slowNode =
    test "a node that returns to a relay passes over a node of it that answers much more slowly" {
        let returnsTo (latency: float) =
            let choice = UpstreamSwitchPolicy(seconds 2.)
            let first = UpstreamOffer((offer [ 0. ]).StalenessByGroup, Latency = seconds latency)
            let candidates = [ UpstreamCandidate(0, first); UpstreamCandidate(0, offer [ 0. ]); UpstreamCandidate(1, offer [ 0. ]) ]
            choice.Choose(offer [ 0. ], candidates, 2, seconds 0., seconds 2.).Value

        Expect.equal (returnsTo 0.1, returnsTo 0.5) (0, 1) "the candidates"
    }

let private lateAnswer =
    let slow = UpstreamCandidate(0, UpstreamOffer((offer [ 0. ]).StalenessByGroup, Latency = seconds 1.))
    let fast (staleness: float) = UpstreamCandidate(0, offer [ staleness ])
    let leaderSite = UpstreamCandidate(1, offer [ 0. ])

    /// The choice after each round of offers. A round takes two seconds.
    let choices (current: int) (rounds: UpstreamCandidate list list) =
        let policy = UpstreamSwitchPolicy(seconds 2.)

        [ for round, candidates in List.indexed rounds do
              let start = 2. * float round
              Option.ofNullable (policy.Choose(offer [ 3. ], candidates, current, seconds start, seconds (start + 2.))) ]

    [ "stays if only a late answer shows that its relay has caught up", choices 0 [ [ fast 3.; slow ]; [ fast 0.; slow ] ], [ None; None ]
      "moves to a slow node that alone stays fresh", choices 0 [ [ fast 3.; slow ]; [ fast 5.; slow ] ], [ None; Some 1 ]
      "prefers another site to a slow node", choices 0 [ [ fast 3.; slow; leaderSite ] ], [ Some 2 ]
      "does not return to a slow node", choices 2 (List.replicate 2 [ fast 3.; slow; leaderSite ]), [ None; None ] ]
    |> List.map (fun (name, actual, expected) -> test $"a node {name}" { Expect.equal actual expected "the choices" })

let private flapping =
    test "a node waits longer each time before it returns to a relay that fails under its load" {
        let choice = UpstreamSwitchPolicy(seconds 2.)
        let now = ref 0

        let secondsUntilMove (current: int) (relay: float) =
            let startedAt = now.Value
            let candidates = [ UpstreamCandidate(0, offer [ relay ]); UpstreamCandidate(1, offer [ 0. ]) ]

            while not (choice.Choose(offer [ relay ], candidates, current, seconds now.Value, seconds now.Value).HasValue) do
                now.Value <- now.Value + 1

            choice.Reset()
            now.Value - startedAt

        let waits =
            [ for wellFor in [ 0; 0; 0; 0; 0; 60 ] do
                  now.Value <- now.Value + wellFor
                  secondsUntilMove 0 9. |> ignore
                  secondsUntilMove 1 0. ]

        Expect.equal waits [ 2; 4; 8; 16; 16; 2 ] "seconds until each return"
    }

let private serving =
    test "a relay serves only complete, unfenced tables of the epoch that both sites follow" {
        let served hasHandedOver =
            [ for table, caller in List.allPairs [ 0; 1 ] [ 0; 1; 2 ] do
                  for hasArrived, isFenced in List.allPairs [ true; false ] [ true; false ] do
                      let localTable = RelayedTable(epoch table, hasArrived, isFenced)
                      let refusal = RelayRules.GetRefusal(localTable, epoch 1, epoch caller, hasHandedOver)
                      if not refusal.HasValue then table, caller, hasArrived && not isFenced ]

        Expect.equal (served false) [ 1, 1, true ] "epochs of table and caller"
        Expect.equal (served true) [ 0, 0, true; 0, 1, true; 1, 0, true; 1, 1, true ] "after a handover"
    }

let private verdicts =
    test "a relay that lags reports neither surplus nor another incarnation" {
        let incarnation (number: int64) = Incarnation(Guid.Empty, number)

        let isBehind (answer: FeedItem) (tableEpoch: Nullable<SiteEpoch>) =
            RelayRules.MayBeRelayLag(answer, FeedPosition(9L, Nullable(incarnation 5L), Nullable(), TableEpoch = tableEpoch), epoch 1)

        let ahead = [ Nullable(epoch 0); Nullable(epoch 1); Nullable() ] |> List.map (isBehind (FeedItem.LeaderBehind()))
        Expect.equal ahead [ false; true; true ] "the caller's table has an earlier epoch, the same, an unknown one"
        let other = [ for localRevision in 4L .. 6L -> isBehind (FeedItem.Diverged(incarnation localRevision)) (Nullable()) ]
        Expect.equal other [ true; false; false ] "the relay has an earlier incarnation, the same, a later one"
    }

let tests = testList "rules of relays" (slowNode :: flapping :: serving :: verdicts :: choices @ lateAnswer)
