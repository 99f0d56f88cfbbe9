module Program

open Expecto
open Regatta.Recovery.Tests
open Regatta.Testing

let private revisions = [ RevisionTests.tests ]

let private missingData = [ ArrivalTests.tests; ForcedPromotionTests.tests ]

let private commands =
    [ PlanTests.tests; BackupTests.tests; KeyCommandTests.tests; NodeRemovalTests.tests; UpgradeTests.tests ]

let private access = [ AccessTests.tests; SiteRightsTests.tests; EdgeTrustTests.tests ]

let private lastDisk = [ LastDiskTests.tests ]

let private health = [ DiagnosisTests.tests; StatusTests.tests ]

let private goRegatta = [ Tier.long GoRegattaTests.tests ]

[<EntryPoint>]
let main argv = TestEntry.run (testList "recovery" (revisions @ missingData @ commands @ access @ lastDisk @ health @ goRegatta)) argv
