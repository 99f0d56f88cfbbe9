module Program

open Expecto
open Regatta.Releases.Tests
open Regatta.Testing

let private steps =
    [ StepTests.tests; RecoveryStepTests.tests; Tier.medium RecoveryTests.tests; Tier.medium RestoreTests.tests ]

let private readers = [ ReaderTests.tests; LaggingReaderTests.tests ]

let private evidence = [ EvidenceTests.tests; OutageTests.tests; CheckTests.tests ]

let private guards =
    [ PlanRuleTests.tests
      GuardTests.tests
      UntrustedPlanTests.tests
      RightsTests.tests
      ForwardingTests.tests
      ProgressTests.tests ]

let private commands = [ PlanFileTests.tests; CommandTests.tests; WebhookTests.tests ]

let private promise = [ ProofTests.tests; RollbackTests.tests; TeamTests.tests ]

[<EntryPoint>]
let main argv = Sites.Drills.runWithWorker (testList "releases" (steps @ readers @ evidence @ guards @ commands @ promise)) argv
