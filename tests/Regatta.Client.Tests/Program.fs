module Program

open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Client.Tests

let private tests =
    [ ClientStreamTests.all
      ClientOutcomeTests.all
      ClientLookupTests.all
      testSequenced ClientTelemetryTests.all
      ClientSessionTests.all
      PutPipelineTests.all
      KeyValueTableTests.tests
      HashTrieTests.tests
      CacheTests.tests
      ClientOptionsTests.tests
      JsonSettingsTests.tests
      ConfigurationTests.tests
      OptionsTests.tests
      ServiceTests.tests
      FakeTableTests.tests ]

// From the files that `dotnet test` does not compile.
#if QUICK_TIER_ONLY
let private slowTests: Test list = []
#else
let private slowTests =
    [ ClientFailoverTests.all
      ClientDeadConnectionTests.all
      ClientTokenRenewalTests.all
      Builds.exclusive SampleTests.tests
      Builds.exclusive PageTests.tests
      Builds.exclusive PackageTests.tests ]
#endif

[<EntryPoint>]
let main argv = TestEntry.run (testList "client" (tests @ List.map Tier.medium slowTests)) argv
