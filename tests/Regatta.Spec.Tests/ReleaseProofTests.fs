/// Compares the transition system of the proof for a release with its TLA+ specification.
module Regatta.Spec.Tests.ReleaseProofTests

open Expecto
open Regatta.Spec
open Regatta.Spec.ReleaseProof
open Regatta.Spec.Tests.Models

let private faults =
    Map
        [ "passes-without-readers", PassesWithoutReaders
          "counts-readers-of-other-keys", CountsReadersOfOtherKeys
          "counts-a-reader-that-may-not-reject", CountsAReaderThatMayNotReject
          "does-not-wait-for-answers", DoesNotWaitForAnswers
          "takes-a-silent-check-for-a-pass", TakesASilentCheckForAPass
          "acknowledges-a-rejection-from-memory", AcknowledgesARejectionFromMemory
          "passes-on-an-old-report", PassesOnAnOldReport
          "lets-one-service-outvote-another", LetsOneServiceOutvoteAnother
          "does-not-wait-for-pollers", DoesNotWaitForPollers
          "counts-a-restarted-reader-at-once", CountsARestartedReaderAtOnce
          "counts-survivors-that-have-left", CountsSurvivorsThatHaveLeft
          "forgets-how-many-readers-there-were", ForgetsHowManyReadersThereWere
          "keeps-one-maximum-for-the-ring", KeepsOneMaximumForTheRing
          "bakes-without-a-controller", BakesWithoutAController
          "aborts-for-missing-readers", AbortsForMissingReaders
          "promises-to-count-late-readers", PromisesToCountLateReaders
          "promises-to-count-unreported-readers", PromisesToCountUnreportedReaders
          "promises-that-no-rejection-is-lost", PromisesThatNoRejectionIsLost ]

let private readers =
    Map
        [ "watcher", Watcher
          "remote", Remote
          "web", Web
          "bystander", Bystander
          "poller", Poller
          "answering", Answering
          "denied", Denied
          "late", Late ]

let private explore model fault isRuleChecked =
    let bounds =
        { Readers = set [ for name in (text model "Readers").Trim('{', '}').Split ',' -> readers[name.Trim '"'] ]
          HasCheck = flag model "HasCheck"
          MaxLost = number model "MaxLost"
          MaxCrashes = number model "MaxCrashes"
          MaxRestarts = number model "MaxRestarts" }

    let fault = defaultArg fault Nothing
    Explorer.explore (initial bounds fault) (next bounds fault) id (invariants bounds |> List.filter (fst >> isRuleChecked))

let tests = testList "the proof for a release" (modelTests (readAsQuick "ReleaseProof") faults explore)
