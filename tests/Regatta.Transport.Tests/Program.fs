module Program

open Expecto
open Regatta.Testing
open Regatta.Transport.Tests

let private tests =
    [ TransferWindowTests.tests
      PeerNetworkTests.tests
      PeerSendingTests.tests
      PeerListeningTests.tests
      PeerHandshakeTests.tests
      PeerTlsTests.tests
      IntermediateCaTests.tests
      CaRemovalTests.tests
      PeerThreadTests.tests
      PeerDamageTests.tests
      PeerClockTests.tests ]

[<EntryPoint>]
let main argv = TestEntry.run (testList "transport" tests) argv
