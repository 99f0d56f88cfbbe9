module Program

open Expecto
open Regatta.Configuration.Tests
open Regatta.Testing
open Regatta.Testing.Nodes

[<EntryPoint>]
let main argv =
    TestEntry.run
        (testList
            "dotnet"
            [ ConfigurationTests.tests
              OptionsTests.tests
              ServiceTests.tests
              FakeTableTests.tests
              Builds.exclusive SampleTests.tests
              Builds.exclusive PackageTests.tests
              Tier.long InstallTests.tests
              Tier.long MachineTests.tests ])
        argv
