module Program

open Expecto
open Regatta.Recovery.Tests
open Regatta.Testing

let private revisions = [ RevisionTests.tests; RetirementTests.tests; SessionTests.tests; Tier.medium FencingTests.tests ]

let private missingData = [ ArrivalTests.tests; Tier.medium PromotionTests.tests; ForcedPromotionTests.tests ]

let private commands =
    [ PlanTests.tests
      BackupTests.tests
      BackupDamageTests.tests
      ClockTests.tests
      KeyCommandTests.tests
      NodeRemovalTests.tests
      StoredDataTests.tests
      UpgradeTests.tests ]

let private access =
    [ AccessTests.tests; SiteRightsTests.tests; EdgeTrustTests.tests; RegistrationTests.tests; AuditTests.tests ]

let private lastDisk = [ LastDiskTests.tests; StartTests.tests; OldDiskTests.tests; WitnessTests.tests ]

let private health = [ DiagnosisTests.tests; StatusTests.tests ]

let private goRegatta = [ Tier.long GoRegattaTests.tests ]

[<EntryPoint>]
let main argv =
    Sites.Drills.runWithWorker (testList "recovery" (revisions @ missingData @ commands @ access @ lastDisk @ health @ goRegatta)) argv
