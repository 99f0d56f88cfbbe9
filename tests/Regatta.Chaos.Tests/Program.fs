module Program

open Expecto
open Regatta.Testing
open Regatta.Chaos.Tests

let private tests =
    [ SimulatorTests.tests
      ReportTests.tests
      FaultTests.tests
      CheckTests.tests
      OperatorTests.tests
      ReleaseTests.tests
      VariantTests.tests
      PlantedBugTests.tests
      testList
          "Toxiproxy"
          [ Toxiproxy.RoutingTests.tests
            Toxiproxy.ProxyApiTests.tests
            Toxiproxy.ProxyUpdateTests.tests
            Toxiproxy.PopulateTests.tests
            Toxiproxy.ToxicApiTests.tests
            Toxiproxy.AttributeTests.tests
            Toxiproxy.ClientTests.tests
            Toxiproxy.PlainTests.tests
            Toxiproxy.DelayTests.tests
            Toxiproxy.BandwidthTests.tests
            Toxiproxy.LossTests.tests
            Toxiproxy.SlicerTests.tests
            Toxiproxy.ToxicityTests.tests
            Toxiproxy.ChangeTests.tests
            Toxiproxy.ChainTests.tests
            Toxiproxy.DisposalTests.tests ] ]

[<EntryPoint>]
let main argv = TestEntry.run (testList "Chaos" tests) argv
