/// Compares the transition system of sites that change their upstreams with its TLA+ specification.
module Regatta.Spec.Tests.RelayCyclesTests

open Expecto
open Regatta.Spec
open Regatta.Spec.RelayCycles
open Regatta.Spec.Tests.Models

let private faults =
    Map
        [ "publishes-no-intent", PublishesNoIntent
          "asks-only-the-candidate", AsksOnlyTheCandidate
          "promises-no-cycle-if-a-trace-is-lost", PromisesNoCycleIfATraceIsLost ]

let private explore model fault isRuleChecked =
    let bounds = { Sites = numbers model "Sites"; MaxMoving = number model "MaxMoving" }
    Explorer.explore initial (next bounds (defaultArg fault Nothing)) id (invariants |> List.filter (fst >> isRuleChecked))

let tests = testList "relays: sites that change their upstreams" (modelTests (read "RelayCycles") faults explore)
