/// What a starting node tells its peers. Nodes of different versions meet in a rolling upgrade.
module Regatta.Server.Tests.PeerStartupFactsTests

open Expecto
open Regatta.Protocol.Peer
open Regatta.Protocol.V1Ext
open Regatta.Server.Promotions

let private copyOfRc3 =
    HealthFinding(Kind = HealthFinding.Types.Kind.Other, Message = "its data directory is a copy, and may lack writes")

let tests =
    testList
        "the facts of a starting node"
        [ testCase "include that a peer's directory is a copy, if the peer says so as 1.0.0-rc.3 does" (fun () ->
              let peer = NodeHealth()
              peer.Findings.Add copyOfRc3
              Expect.equal (PeerStartupFacts.Merge(PeerStartupFacts(), peer)) (PeerStartupFacts(IsDirectoryCopy = true)) "the facts")
          testCase "name a copied directory in the words that 1.0.0-rc.3 recognizes" (fun () ->
              Expect.sequenceEqual (PeerStartupFacts.FindingsOf(true, [||], 0L)) [ copyOfRc3 ] "the findings") ]
