module Program

open Expecto
open Regatta.Etcd.Tests
open Regatta.Testing

[<EntryPoint>]
let main argv =
    let tests =
        [ DifferentialTests.tests
          ClientTests.tests
          LeaseTests.tests
          ObjectTests.tests
          LockTests.tests
          HeldLockTests.tests
          KubernetesTests.tests ]

    TestEntry.run (testList "etcd" tests) argv
