/// A change of the access rules must not cost the leader site its witnesses.
module Regatta.Server.Tests.WitnessRightsTests

open System
open Expecto
open Regatta.Core
open Regatta.Server.Membership
open Regatta.Server.Tests.AuthorizerFixtures
open Regatta.Server.Tests.SiteFixtures

let private refusal = "would make the leader site stop accepting writes"

/// Tries a change at a leader site without rules, whose witnesses are eu (itself), us and asia.
let private change (hasCertificates: bool) (changes: TxnOp.Put list) () =
    let node id (name: string) = if hasCertificates then siteNode id name name else siteNode id name null

    use site =
        leaderSite [ node localId "eu"; node otherId "us"; node thirdId "asia"; witnesses [ "asia"; "eu"; "us" ] [] false ]

    let ops = [| for put in changes -> put :> TxnOp |]
    site.Create<AccessWriter>().ChangeAsync((fun _ -> ops), siteCall "us", true).GetAwaiter().GetResult() |> ignore

let private forgetId (site: Guid) = placement (site.ToString "N") []

let tests =
    testList
        "an access change with witnesses"
        [ testCase "may forget a minority of them by id, but not a majority" (fun () ->
              expectAnswer "allowed" (change true [ forgetId otherId ])
              expectAnswer refusal (change true [ forgetId otherId; forgetId thirdId ]))
          testCase "may not forget a majority by name, even if they have no certificates" (fun () ->
              expectAnswer refusal (change false [ placement "us" []; placement "asia" [] ]))
          testCase "may leave them without rights only if they have no certificates" (fun () ->
              expectAnswer "allowed" (change false [ rule "root" "*" Right.Admin ])
              expectAnswer refusal (change true [ rule "root" "*" Right.Admin ])) ]
