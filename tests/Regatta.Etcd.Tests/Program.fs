module Program

open Expecto
open Regatta.Etcd.Tests
open Regatta.Testing
open Regatta.Testing.Sites

[<EntryPoint>]
let main argv =
    let tests =
        [ Tier.medium DifferentialTests.tests
          ClientTests.tests
          HttpTests.tests
          Tier.medium HeaderTests.tests
          StreamTests.tests
          RangeStreamTests.tests
          Tier.medium LargeRevisionTests.tests
          LeaseTests.tests
          Tier.medium ObjectTests.tests
          Tier.medium LockTests.tests
          HeldLockTests.tests
          ImportTests.tests
          Tier.long ProgramTests.tests
          Tier.long PatroniTests.tests
          Tier.long KubernetesTests.tests ]

    let code = runWithWorker (testList "etcd" tests) argv
    Site.SharedSites.stop ()
    code
