/// Three real cores have as many states as tla/RaftCore.tla, and every invariant holds in each; it fails where something around them is done wrong.
module Regatta.Spec.Tests.CoreExplorerTests

open Expecto
open Regatta.Raft.Core
open Regatta.Spec
open Regatta.Spec.Tests.Models

let private models = read "RaftCore"

let private bounds model : CoreExplorer.Bounds =
    { Size = size model "Nodes"
      Voters = NodeSet.Of(numbers model "Voters")
      MaxChanges = number model "MaxChanges"
      MaxTerm = int64 (number model "MaxTerm")
      MaxLog = int64 (number model "MaxLog")
      MaxInFlight = number model "MaxInFlight"
      FirstLeader = number model "FirstLeader" }

let private explore model fault isRuleChecked =
    let bounds = bounds model
    let rules = CoreExplorer.invariants |> List.filter (fst >> isRuleChecked)

    Explorer.explore
        [ CoreExplorer.initial bounds ]
        (CoreExplorer.next bounds (defaultArg fault CoreExplorer.Nothing))
        CoreExplorer.key
        rules

/// What is done wrong inside a core is planted into it: tests/planted-bugs.d.
let private faults =
    Map
        [ "acknowledges-before-the-sync", CoreExplorer.AcknowledgesBeforeTheSync
          "counts-its-own-log-before-the-sync", CoreExplorer.CountsItsOwnLogBeforeTheSync
          "forgets-its-vote", CoreExplorer.ForgetsItsVote ]

let tests = testList "the consensus core" (modelTests models faults explore)
