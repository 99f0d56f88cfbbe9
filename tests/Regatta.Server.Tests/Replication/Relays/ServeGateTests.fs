/// A relay must not replace another site's table with a copy that may have diverged.
module Regatta.Server.Tests.ServeGateTests

open System
open System.Collections.Immutable
open Expecto
open Regatta.Core
open Regatta.Replication.Feed
open Regatta.Server.Replication.Relays
open Regatta.Server.Tests.SiteFixtures

let private snapshot: FeedItem = FeedItem.UseSnapshot()
let private at (nextRevision: int64) = FeedPosition(nextRevision, Nullable(), Nullable())

let tests =
    testList
        "a relay's snapshot"
        [ testCase "is unverified until its table matches a watermark" (fun () ->
              use site = followerSite ()
              let gate, table = site.Create<ReplicationServeGate>(), emptyTable ()
              Expect.isTrue (gate.IsUnverifiedSnapshot(table, snapshot, at 2L)) "before"
              site.MarkFresh table
              Expect.isFalse (gate.IsUnverifiedSnapshot(table, snapshot, at 2L)) "after")
          testCase "needs no verification unless it replaces the content of a table" (fun () ->
              use site = followerSite ()
              let gate = site.Create<ReplicationServeGate>()
              Expect.isFalse (gate.IsUnverifiedSnapshot(emptyTable (), snapshot, at 1L)) "the caller's table is empty"
              Expect.isFalse (gate.IsUnverifiedSnapshot(emptyTable (), FeedItem.Commands ImmutableArray.Empty, at 2L)) "changes"
              Expect.isFalse (gate.IsUnverifiedSnapshot(gate.Catalogue, snapshot, at 2L)) "the catalogue")
          testCase "needs no verification at a site that has handed over" (fun () ->
              use site = leaderSite []
              site.EnterEpoch(handover localId otherId)
              Expect.isFalse (site.Create<ReplicationServeGate>().IsUnverifiedSnapshot(emptyTable (), snapshot, at 2L)) "unverified") ]
