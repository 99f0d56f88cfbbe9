/// The plan of a forced promotion, from the answers of sites whose histories have forked.
module Regatta.Server.Tests.TableCopyRankingTests

open System
open Expecto
open Regatta.Protocol.Replication
open Regatta.Replication
open Regatta.Server.Promotions

let private winner, loser = Guid(String('3', 32)), Guid(String('2', 32))

/// The answer of a site that has promoted `leader`, and has then created one table.
let private inventory (site: Guid) (leader: Guid) (table: string) (revision: uint64) =
    let row name incarnation =
        let epoch = CommandProtoMapper.ToProto(Regatta.Core.SiteEpoch(1L, leader, leader))
        InventoryTable(Name = name, Incarnation = incarnation, Epoch = epoch, Revision = revision, HasArrived = true)

    let response = InventoryResponse(Node = SiteNode(Site = CommandProtoMapper.Id site), Catalogue = row "$catalogue" 0UL)
    response.Tables.Add(row table 7UL)
    response

let private plan (local: InventoryResponse) (remote: InventoryResponse) =
    TableCopyRanking(local, [ InventoryResult(Uri "http://other", "other", remote) ]).CreatePlan(readOnlyDict [])

let tests =
    testList
        "the plan of a promotion"
        [ testCase "does not take a table with the same number for a copy, if it has another name" (fun () ->
              let table = (plan (inventory loser loser "public" 5UL) (inventory winner winner "payroll" 9UL)).Tables[1]
              Expect.equal (table.Name, table.Revision, table.BestRevision) ("payroll", 0UL, 9UL) "the table")
          testCase "warns of a site that has led in an epoch that has lost, but not of one that has followed it" (fun () ->
              let problemOf site = (plan (inventory winner winner "a" 5UL) (inventory site loser "b" 9UL)).Sites[0].Problem
              Expect.stringContains (problemOf loser) "it has led" "the replaced leader site"
              Expect.equal (problemOf Guid.Empty) "" "its follower site")
          testCase "does not call a site replaced if it is still in epoch 0, which names no leader site" (fun () ->
              let remote = inventory loser loser "b" 9UL
              remote.Catalogue.Epoch <- CommandProtoMapper.ToProto(Regatta.Core.SiteEpoch(0L, loser, loser))
              Expect.equal ((plan (inventory winner winner "a" 5UL) remote).Sites[0].Problem) "" "the warning")
          testCase "does not call a site replaced if it still leads, or has led in the newest epoch" (fun () ->
              let stillLeading = inventory loser loser "b" 9UL
              stillLeading.Leads <- true

              for remote in [ stillLeading; inventory winner winner "a" 5UL ] do
                  Expect.equal ((plan (inventory Guid.Empty winner "a" 5UL) remote).Sites[0].Problem) "" "the warning") ]
