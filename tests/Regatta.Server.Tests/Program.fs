/// The server's pure decisions. No test here starts a node, so mutation testing can repeat them hundreds of times.
module Program

open Expecto
open Regatta.Server.Tests
open Regatta.Testing

[<EntryPoint>]
let main argv = TestEntry.run (testList "server" [ AccessTests.tests; SiteStateTests.tests; RecoveryStateTests.tests; WorkLoopTests.tests; VerdictTests.tests ]) argv
