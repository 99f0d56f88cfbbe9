module Program

open Regatta.Aspire.Hosting.Tests
open Regatta.Testing

[<EntryPoint>]
let main argv = TestEntry.run SiteTests.tests argv
