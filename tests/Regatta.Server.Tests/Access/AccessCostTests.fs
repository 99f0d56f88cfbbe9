/// Decisions about one caller must not read the rules of others. See docs/performance.md#what-a-call-costs.
module Regatta.Server.Tests.AccessCostTests

open System
open System.Collections.Immutable
open System.Runtime.InteropServices
open Expecto
open Google.Protobuf
open Regatta.Core
open Regatta.Server.Access
open Regatta.Server.Calls

let private rule principal rights = AccessRule(principal, "*", ByteString.Empty, rights)
let private others count = [| for number in 1..count -> rule $"other{number}" AccessRights.Read |]
let private caller name (groups: string list) = Caller(name, ImmutableArray.CreateRange groups)

let private policyOf (rules: AccessRule array) =
    AccessPolicy(1L, ImmutableCollectionsMarshal.AsImmutableArray rules, AccessPolicy.Unrestricted.OwnersByTokenId)

let private noScan =
    testCase "a decision about one caller does not go through the list of all rules" (fun () ->
        let rules = Array.append (others 1_000) [| rule "bob" AccessRights.Read; rule "group:eu" AccessRights.Follow |]
        let policy = policyOf rules
        // From here on, reading any element of policy.Rules throws.
        Array.Clear rules
        let bob, site = caller "bob" [], caller "node" [ "eu" ]
        let read = RequiredAccess.ReadAll "t"

        Expect.isNull (policy.CheckAccess(bob, read)) "bob may read"
        Expect.isNotNull (policy.CheckAccess(bob, RequiredAccess.SiteAdmin)) "bob is no administrator"
        Expect.isNotNull (policy.CheckAccess(site, RequiredAccess.OfCallingSite AccessRights.Forward)) "the site may not forward"
        Expect.isNotNull (policy.CheckListing Caller.Anonymous) "a stranger may not list"
        Expect.isNull (policy.CheckAdminForwarding([ site ], bob, read)) "the site may forward bob's read"
        Expect.isTrue (policy.Grants(site, AccessRights.Follow)) "the site may follow"
        Expect.isFalse (policy.IsFullAdmin bob) "bob is a full administrator"
        Expect.isFalse (policy.AdmitSignedIn(caller "oidc:eve" []).IsAuthenticated) "a user without a rule is admitted")

let private sameRules =
    testCase "the index finds exactly the rules that apply to a caller" (fun () ->
        let names = [ ""; "*"; "bob"; "ops"; "group:"; "group:ops"; "group:bob"; "group:*"; "group:group:ops" ]
        let rules = [| for name in names -> rule name AccessRights.Read |]
        let policy = policyOf rules

        for name, group in List.allPairs names names do
            let given = caller name [ "dev"; group ]
            let expected = rules |> Seq.filter _.AppliesTo(given) |> Seq.map _.Principal |> Set
            Expect.equal (policy.RulesFor given |> Seq.map _.Principal |> Set) expected $"the rules of '{name}' in '{group}'")

let private manyChanges =
    testCase "checking a restore of 1,000 rules allocates as much for each rule as one of 100" (fun () ->
        let bytesPerRule count =
            let changes = [| for given in others count -> AccessRecords.PutOp given :> TxnOp |]
            let before = GC.GetAllocatedBytesForCurrentThread()
            let after = AccessRecords.Apply(AccessPolicy.Unrestricted, changes)
            let bytes = GC.GetAllocatedBytesForCurrentThread() - before
            Expect.equal after.Rules.Length count "rules"
            Expect.hasLength (after.RulesFor(caller "other1" [])) 1 "rules of one caller"
            bytes / int64 count

        bytesPerRule 1 |> ignore
        Expect.isLessThan (bytesPerRule 1_000) (2L * bytesPerRule 100) "bytes for each rule")

let tests = testList "cost of access rules" [ noScan; sameRules; manyChanges ]
