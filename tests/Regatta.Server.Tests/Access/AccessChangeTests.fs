/// What follows from a change of the access records: by an administrator, by a restore, or by another site's revocations.
module Regatta.Server.Tests.AccessChangeTests

open Expecto
open Google.Protobuf
open Regatta.Core
open Regatta.Protocol.Replication
open Regatta.Server.Access
open Regatta.Server.Calls
open Regatta.Server.Tests.AuthorizerFixtures

let private signal =
    testCase "every kind of change to access wakes the open streams, but a repeated rule does not" (fun () ->
        let put record (node: AuthorizingNode) = node.Commit [ record ]
        let delete record (node: AuthorizingNode) = node.Delete record
        let limit = placement "edge" [ "t" ]

        for name, change, expected in
            [ "the same rule", put (rule "root" "*" Right.Admin), false
              "a changed rule", put (rule "bob" "t" Right.Read), true
              "a deleted token", delete (token "bob's token" "bob" None), true
              "a token's new owner", put (token "bob's token" "ann" None), true
              "an invitation", put (invitation "edge"), true
              "a revoked key", put (revocation (clientCertificate "bob")), true
              "a deleted placement", delete limit, true
              "a changed placement", put (placement "edge" [ "u" ]), true ] do
            let node = AuthorizingNode(limit :: rules ())
            let woken = node.Access.PolicyChanged.Next
            change node
            Expect.equal woken.IsCompleted expected name)

let private promotion =
    testCase "a site may lead if it has the right promote and is not forgotten, or while the rules have not arrived" (fun () ->
        for name, node, site, expected in
            [ "a standby", AuthorizingNode(rules ()), "standby", true
              "an edge", AuthorizingNode(rules ()), "edge", false
              "a forgotten standby", AuthorizingNode(placement "standby" [] :: rules ()), "standby", false
              "before the rules", AuthorizingNode([], awaitsRules = true), "edge", true ] do
            Expect.equal (isNull (node.Policies.CheckPromoteRight(Caller.FromSiteName site))) expected name)

let private restoredKeys =
    testCase "a restore marks the key of a used join token once, and leaves an unused token without a key" (fun () ->
        let restoredKey key = InvitationRecord(1, "edge", [||], [||], now, 0L, key).AsRestored().KeyHash
        Expect.equal (List.map restoredKey [ ""; "key"; "restored:key" ]) [ ""; "restored:key"; "restored:key" ] "the keys")

/// Whether any of the revocations waits for an operator. Each is a record, and the rights that it keeps.
let private isDeferred (records: TxnOp.Put list) (revoked: (TxnOp.Put * Right) list) =
    let node = AuthorizingNode records

    let revocations =
        [| for record, kept in revoked ->
               let key = ByteString.CopyFrom record.Key.Span
               Revocation(Key = key, Revision = uint64 node.Catalogue.Revision, RemainingRights = uint32 kept) |]

    let changes = RevocationReplay.BuildReplayOps(revocations, node.Catalogue, node.Policies.Policy)
    Expect.equal changes.Length revoked.Length "each revocation changes its record"

    changes
    |> Array.exists (function
        | :? TxnOp.Put as put -> AccessRecords.Decode(put.Key.Span, put.Value.Span).IsRevocationPending
        | _ -> false)

let private replay =
    testCase "another site's revocations wait for an operator only if they would leave no administrator" (fun () ->
        let root = rule "root" "*" (Right.Admin ||| Right.Follow)
        let first, second = token "first" "root" None, token "second" "root" None
        let expiring, ofBob = token "expiring" "root" (Some(now.AddHours 1.)), token "bob's token" "bob" None
        let whole record = record, Right.None

        for name, records, revoked, expected in
            [ "the only administrator", [ root; rule "ann" "t" Right.Admin ], [ whole root ], true
              "one of two administrators", [ root; rule "ann" "*" Right.Admin ], [ whole root ], false
              "another right of the administrator", [ root ], [ root, Right.Admin ], false
              "the last permanent token", [ root; first; expiring ], [ whole first ], true
              "one of two permanent tokens", [ root; first; second ], [ whole first ], false
              "also an expiring token", [ root; first; second; expiring ], [ whole first; whole expiring ], false
              "also another user's token", [ root; first; second; ofBob ], [ whole first; whole ofBob ], false ] do
            Expect.equal (isDeferred records revoked) expected name)

let tests = testList "changes of access" [ signal; promotion; restoredKeys; replay ]
