/// The access records of a backup are checked before a restore.
module Regatta.Server.Tests.RestoredAccessTests

open System.Text
open Expecto
open Regatta.Protocol.V1Ext
open Regatta.Server.Access
open Regatta.Server.Tests.AuthorizerFixtures

let private restore (json: string) =
    let copy = AccessCopy()
    copy.Placements.Add json
    RestoredAccessRecords.Read copy

let private limitOf sites = Encoding.UTF8.GetString((placement sites [ "a" ]).Value.Span)

let tests =
    testList
        "a table limit in a backup"
        [ testCase "is restored if it is complete" (fun () ->
              let limit = Seq.exactlyOne (restore (limitOf "edge")).Placements
              Expect.equal (limit.SitePattern, List.ofSeq limit.TablePatterns) ("edge", [ "a" ]) "the limit")
          testCase "is refused if it names no site" (fun () ->
              expectAnswer "a table limit is incomplete" (fun () -> restore (limitOf "") |> ignore))
          testCase "is refused if it has no list of tables" (fun () ->
              let json = (limitOf "edge").Replace(",\"only\":[\"a\"]", "")
              expectAnswer "because one is invalid" (fun () -> restore json |> ignore)) ]
