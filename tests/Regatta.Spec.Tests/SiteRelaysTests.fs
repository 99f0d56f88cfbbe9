/// Compares the transition system of sites that pull from each other with its TLA+ specification.
module Regatta.Spec.Tests.SiteRelaysTests

open Expecto
open Regatta.Spec
open Regatta.Spec.SiteRelays
open Regatta.Spec.Tests.Models

let private faults =
    Map
        [ "trusts-the-next-upstream", TrustsTheNextUpstream
          "relays-what-has-not-arrived", RelaysWhatHasNotArrived
          "relays-a-fenced-table", RelaysAFencedTable
          "relays-a-table-of-an-older-epoch", RelaysATableOfAnOlderEpoch
          "serves-a-caller-of-a-later-epoch", ServesACallerOfALaterEpoch
          "reports-its-lag-as-a-difference", ReportsItsLagAsADifference
          "promises-that-relays-notice-a-restore", PromisesThatRelaysNoticeARestore ]

let private explore model fault isRuleChecked =
    let bounds =
        { MaxWrites = number model "MaxWrites"
          MaxEpoch = number model "MaxEpoch"
          MaxForks = number model "MaxForks" }

    Explorer.explore
        (initial (size model "Sites"))
        (next bounds (defaultArg fault Nothing))
        id
        (invariants |> List.filter (fst >> isRuleChecked))

let tests = testList "relays: sites that pull from each other" (modelTests (read "SiteRelays") faults explore)
