/// Tests of the verdicts of an upgrade and a soak.
module Regatta.Chaos.Tests.VariantTests

open System
open Expecto
open Regatta.Chaos

let private twoHours = 7200.0
let private sampled (value: float -> float) = [ for at in 0.0 .. 3.0 .. twoHours -> at, value at ]
let private sawtooth (period: float) (height: float) (at: float) = height * (at % period) / period
let private noise (at: float) = Random(int (at * at)).NextDouble()

let private leaks: (string * Growth.Resource * (float -> float)) list =
    [ "a descriptor every five minutes", Growth.descriptors, (fun at -> 150.0 + floor (at / 300.0))
      "a thread every ten minutes", Growth.threads, (fun at -> 30.0 + floor (at / 600.0) + 5.0 * noise at)
      "a file for each table", Growth.files, (fun at -> 100.0 + floor (at / 90.0) + sawtooth 90.0 20.0 at)
      "15 MiB an hour below much more garbage", Growth.memory, (fun at -> 80.0 + at / 240.0 + sawtooth 200.0 100.0 at)
      "a leak that begins after 80 minutes", Growth.heap, (fun at -> 20.0 + max 0.0 (at - 4800.0) / 120.0)
      "a log that is never compacted", Growth.diskSpace, (fun at -> 40.0 + at / 200.0)
      "backups that are never pruned", Growth.backups, (fun at -> floor (at / 30.0)) ]

let private steady: (string * (float -> float)) list =
    [ "a cache that is full after 25 minutes", (fun at -> 50.0 + min at 1500.0)
      "a fast sawtooth", (fun at -> 50.0 + sawtooth 70.0 200.0 at)
      "a slow sawtooth", (fun at -> 50.0 + sawtooth 700.0 50.0 at)
      "noise", (fun at -> 50.0 + 40.0 * noise at)
      "a peak in the last ten minutes", (fun at -> if at > 6600.0 then 500.0 else 50.0)
      "a dip in the second quarter", (fun at -> if abs (at - 2000.0) < 60.0 then 5.0 else 50.0) ]

let private releases = [ 2000.0, "release"; 4000.0, "release"; 6000.0, "release" ]
let private judge resource samples work = Soak.judge twoHours [ "node", resource, samples ] [ "release" ] work

let private soak =
    [ for name, resource, value in leaks do
          testCase $"a soak finds {name}" (fun () -> Expect.hasLength (judge resource (sampled value) releases).Grown 1 "findings")
      for name, value in steady do
          testCase $"a soak passes with {name}" (fun () ->
              let verdict = judge Growth.memory (sampled value) releases
              Expect.isEmpty (verdict.Grown @ verdict.Lacks) "objections")
      testCase "a soak is void if its samples or a kind of work end early" (fun () ->
          let verdict = judge Growth.threads (List.take 1805 (sampled (fun _ -> 30.0))) ((6000.0, "fault") :: List.take 2 releases)
          Expect.equal verdict.Lacks [ "too few samples of the threads of node"; "a quarter without a release" ] "reasons") ]

let private upgrade =
    let node: NodeId = { Site = 0; Node = 0 }
    let changed: Upgrade.NodeUpgrade = { OldVersion = "1"; NewVersion = "2"; OldAnswers = 5L; NewAnswers = 5L }
    let older, newer = Set [ "1" ], Set [ "2" ]
    let bothWays = [ older, newer; newer, older ]
    let lacks upgrade promotions = Upgrade.lacks [ node ] (Map [ node, upgrade ]) promotions

    [ testCase "an upgrade is void unless each node has answered with two versions" (fun () ->
          Expect.isEmpty (lacks changed bothWays) "a complete run"
          Expect.contains (Upgrade.lacks [ node ] Map.empty bothWays) "no upgrade of leader-1" "left out"
          Expect.contains (lacks { changed with NewVersion = "1" } [ older, older ]) "only version 1 on leader-1" "the same program"

          for idle in [ { changed with OldAnswers = 0L }; { changed with NewAnswers = 0L } ] do
              Expect.equal (lacks idle bothWays) [ "no load on one version of leader-1" ] "idle")
      testCase "an upgrade is void unless each version has handed over to the other" (fun () ->
          Expect.hasLength (lacks changed [ older, older; newer, newer; older + newer, newer ]) 2 "equal or mixed sites"
          Expect.equal (lacks changed [ older, newer ]) [ "no promotion from the new version to the old one" ] "one direction")
      testCase "a step that is due comes before the next fault, also in a schedule without faults" (fun () ->
          let next kinds (step: Nemesis option) =
              FaultSchedule(kinds, 1, (fun () -> step)).TryNext() |> Option.map (fun (next, _) -> next.Name)

          let step = Some LeaderSites.all.Head

          Expect.equal
              [ next Leaders.all step; next [] step; next Leaders.all None; next [] None ]
              [ Some LeaderSites.name; Some LeaderSites.name; Some "move-leader"; None ]
              "what comes next") ]

let private names =
    testCase "the faults that an upgrade or a soak names exist" (fun () ->
        let selected = Nemeses.select (Soak.faultsForAllNodes @ Soak.faultsForUnmeasuredNodes)
        Expect.isOk (Result.map ignore selected) "the names")

let tests = testList "variants" (names :: soak @ upgrade)
