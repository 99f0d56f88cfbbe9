/// Compares the transition system of a table's group with the TLA+ specification: both must have the same number of states, and be refuted
/// by the same invariants.
module Regatta.Spec.Tests.TableRaftTests

open Expecto
open Regatta.Spec
open Regatta.Spec.TableRaft
open Regatta.Spec.Tests.Models

let faults =
    Map
        [ "acknowledges-before-the-sync", AcknowledgesBeforeTheSync
          "counts-its-own-log-before-the-sync", CountsItsOwnLogBeforeTheSync
          "forgets-its-vote", ForgetsItsVote
          "votes-without-its-disk", VotesWithoutItsDisk
          "truncates-where-terms-match", TruncatesWhereTermsMatch
          "keeps-a-stale-tail-under-a-snapshot", KeepsAStaleTailUnderASnapshot
          "counts-what-a-lost-disk-acknowledged", CountsWhatALostDiskAcknowledged
          "proposes-in-anothers-term", ProposesInAnothersTerm
          "commits-an-entry-of-an-older-term", CommitsAnEntryOfAnOlderTerm
          "commits-by-the-median-of-replies", CommitsByTheMedianOfReplies ]

let explore model fault isRuleChecked =
    let bounds =
        { Members = size model "Nodes"
          MaxTerm = number model "MaxTerm"
          MaxLog = number model "MaxLog"
          MaxWipes = number model "MaxWipes"
          FirstLeader = number model "FirstLeader" }

    Explorer.explore [ initial bounds ] (next bounds (defaultArg fault Nothing)) key (invariants |> List.filter (fst >> isRuleChecked))

let tests = testList "a table's group" (modelTests (read "TableRaft") faults explore)
