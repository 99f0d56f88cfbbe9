module Program

open Expecto
open Regatta.Testing
open Regatta.Replication.Tests

let private tests = [ PullTests.tests; FeedTests.tests; RelayRuleTests.tests ]

[<EntryPoint>]
let main argv = TestEntry.run (testList "replication" tests) argv
