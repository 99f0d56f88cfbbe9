/// Compares the transition system of watermarks as deltas with its TLA+ specification.
module Regatta.Spec.Tests.RelayWatermarksTests

open Expecto
open Regatta.Spec
open Regatta.Spec.RelayWatermarks
open Regatta.Spec.Tests.Models

let private faults =
    Map
        [ "makes-its-own-watermarks", MakesItsOwnWatermarks
          "covers-a-stuck-table", CoversAStuckTable
          "names-only-new-revisions", NamesOnlyNewRevisions
          "does-not-withdraw-a-table", DoesNotWithdrawATable
          "counts-from-the-arrival", CountsFromTheArrival
          "counts-from-the-latest-probe", CountsFromTheLatestProbe
          "keeps-the-rows-of-the-last-stream", KeepsTheRowsOfTheLastStream ]

let private explore model fault isRuleChecked =
    let bounds = { MaxTime = number model "MaxTime"; MaxProbes = number model "MaxProbes" }
    Explorer.explore initial (next bounds (defaultArg fault Nothing)) id (invariants |> List.filter (fst >> isRuleChecked))

let tests = testList "relays: watermarks as deltas" (modelTests (read "RelayWatermarks") faults explore)
