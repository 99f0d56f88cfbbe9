/// Nodes take back their share of the Raft leaders. All times are virtual.
module Regatta.Scenario.Tests.LeaderBalanceTests

open System.Collections.Immutable
open Expecto
open Regatta.Core
open Regatta.Protocol.V1
open Regatta.Testing.Sites

let private tables = [ for number in 1..30 -> $"t{number}" ]
let private sleepMinutes (minutes: int) = sleep (60_000. * float minutes)

/// How many tables each of the three nodes leads.
let private countsAt (node: Node) =
    task {
        let! status = Cluster.ClusterClient(node.V1).StatusAsync(StatusRequest())
        return [ for id in 1..3 -> tables |> List.filter (fun table -> status.Tables[table].Leader = string id) |> List.length ]
    }

let private expectCounts (expected: int list) (node: Node) =
    task {
        let! counts = countsAt node
        Expect.equal counts expected "the tables that each node leads"
    }

let private startLeaderSite (fleet: Fleet) =
    task {
        let site = fleet.Site("leader", 3, [ "--site-name"; "eu"; "--tables.names"; String.concat "," tables ])
        do! Fleet.Start site
        return site
    }

let private restart (node: Node) =
    task {
        do! node.Stop()
        do! node.Start()
    }

let private rollingRestart (site: Node list) =
    task {
        for node in site do
            do! restart node

        let! counts = countsAt site[0]
        Expect.equal counts[2] 0 "the tables of the node that restarted last"
    }

let tests =
    testList
        "leader balance"
        [ testCase "preferred leaders are even, whatever the step between group ids" (fun () ->
              for nodes in [ 3L; 5L ] do
                  for step in 1L .. 12L do
                      let ids = ImmutableArray.CreateRange [ 1L .. nodes ]
                      let counts = [ 1L .. 300L ] |> List.countBy (fun number -> PreferredLeader.Of(10_000L + number * step, ids))
                      let isEven (_, count) = abs (count - 300 / int nodes) <= 10
                      Expect.all counts isEven $"300 groups in steps of {step}: %A{counts}")

          testCase "the groups of a node that stops are spread over the others" (fun () ->
              let ranks =
                  [ for number in 1L .. 300L -> List.ofSeq (PreferredLeader.Rank(10_000L + 3L * number, ImmutableArray.Create(1L, 2L, 3L))) ]

              let counts = List.countBy id ranks
              Expect.hasLength counts 6 "the orders of three nodes"
              Expect.all counts (fun (_, count) -> abs (count - 50) <= 5) $"300 groups: %A{counts}")

          onlySimulated "returns after a rolling restart" (fun fleet ->
              task {
                  let! site = startLeaderSite fleet
                  do! rollingRestart site
                  do! sleepMinutes 1
                  let! counts = countsAt site[0]
                  Expect.all counts (fun count -> count >= 7 && count <= 13) $"the tables that each node leads: {counts}"
              })

          onlySimulated "returns at a follower site, which goes on replicating" (fun fleet ->
              task {
                  let leader = fleet.Site("leader", 1, [ "--site-name"; "eu"; "--tables.names"; String.concat "," tables ])
                  do! Fleet.Start leader
                  let site = fleet.FollowerSite(leader, 3, [ "--site-name"; "us" ])
                  do! Fleet.Start site
                  do! rollingRestart site
                  do! sleepMinutes 1
                  let! counts = countsAt site[0]
                  Expect.all counts (fun count -> count >= 7 && count <= 13) $"the tables that each node leads: {counts}"

                  for table in tables do
                      do! leader[0].Run $"kv put k new --table {table}" |> succeeds
                      do! untilPrints "new" (fun () -> site[2].Run $"kv get k --table {table}")
              })

          onlySimulated "does not undo an operator's moves" (fun fleet ->
              task {
                  let! site = startLeaderSite fleet

                  for table in tables do
                      do! site[1].Run $"table move-leader {table} --to 1" |> succeeds

                  do! sleepMinutes 2
                  do! expectCounts [ 30; 0; 0 ] site[0]
              })

          onlySimulated "waits again after a short outage of another node" (fun fleet ->
              task {
                  let! site = startLeaderSite fleet
                  do! rollingRestart site
                  do! sleep 22_000.
                  do! site[0].Stop()
                  do! sleep 3_000.
                  do! site[0].Start()
                  let! before = countsAt site[1]
                  do! sleep 25_000.
                  do! expectCounts before site[1]
              })

          onlySimulated "waits while a node is down" (fun fleet ->
              task {
                  let! site = startLeaderSite fleet
                  do! rollingRestart site
                  do! site[0].Stop()
                  let! before = countsAt site[1]
                  Expect.isGreaterThan (before[1] - before[2]) 3 $"the imbalance of {before}"
                  do! sleepMinutes 2
                  do! expectCounts before site[1]
              }) ]
