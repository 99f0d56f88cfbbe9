/// What a call needs, and what rules and placements allow.
module Regatta.Server.Tests.AccessTests

open System
open System.Collections.Immutable
open System.Security.Cryptography
open Expecto
open Google.Protobuf
open Regatta.Core
open Regatta.Server
open Regatta.Server.Access
open Regatta.Server.Calls
open Regatta.Server.Catalogue

type private Right = AccessRights

let private array (items: 'a list) = ImmutableArray.CreateRange items
let private ruleAt (prefix: string) identity tables rights = AccessRule(identity, tables, ByteString.CopyFromUtf8 prefix, rights)
let private rule = ruleAt ""
let private required right table = RequiredAccess(right, table, RequiredAccess.AllKeys)
let private bob, node = Caller("bob", array [ "dev"; "ops" ]), Caller("node-1", array [ "eu-west" ])

let private policy (rules: AccessRule list) (placements: (string * string list) list) =
    let bySites = dict [ for sites, tables in placements -> sites, Placement(sites, array tables) ]

    AccessPolicy(
        1L,
        array rules,
        AccessPolicy.Unrestricted.OwnersByTokenId,
        PlacementsBySitePattern = ImmutableDictionary.CreateRange bySites
    )

/// The kind and message of the error contain the text; "allowed" stands for no error.
let private expectError (text: string) (error: ServerError | null) =
    match error with
    | null -> Expect.equal "allowed" text "the answer"
    | error -> Expect.stringContains $"{error.Kind}: {error.Message}" text "the answer"

let private decisions =
    testCase "a call is allowed only if one rule has its caller, table and right" (fun () ->
        for given, access, expected in
            [ rule "bob" "t" Right.Read, required Right.Read "t", "allowed"
              rule "*" "t" Right.Read, required Right.Read "t@canary", "allowed"
              rule "group:ops" "t*" Right.Admin, required Right.Write "two", "allowed"
              rule "bob" "t@draft" Right.Write, required Right.Write "t@draft", "allowed"
              ruleAt "a" "bob" "t" Right.Write, RequiredAccess.OnAnyKey(Right.Write, "t"), "allowed"
              rule "bob" "t@draft" Right.Write, required Right.Write "t", "RightMissing: 'bob' may not write these keys of table 't';"
              rule "ops" "t" Right.Admin, required Right.Admin "t", "may not administer table 't';"
              rule "group:bob" "t" Right.Admin, required Right.Release "t", "may not release changes to table 't';"
              rule "bob" "t" Right.Admin, required Right.Reject "two", "may not reject releases of table 'two';"
              rule "bob" "t*" Right.Admin, RequiredAccess.SiteAdmin, "may not administer all tables;"
              rule "bob" "t" Right.Read, RequiredAccess(Right.Write, "t", RequiredAccess.AllKeys, LeaseId = 26L), "all keys of lease 1a in"
              rule "bob" "t" Right.Read, required Right.Read (String('x', 999)), "xx...';"
              rule "bob" "*" Right.Admin, RequiredAccess.Replicate "t", "PermissionDenied: the node 'bob' lacks the right 'follow'" ] do
            expectError expected ((policy [ rule "root" "*" Right.Admin; given ] []).CheckAccess(bob, access)))

let private strangers =
    testCase "an unknown caller is allowed only while the site is known to have no rules" (fun () ->
        let closed, read = policy [ rule "bob" "*" Right.Admin ] [], required Right.Read "t"
        expectError "allowed" (AccessPolicy.Unrestricted.CheckAccess(Caller.Anonymous, read))
        expectError "Unavailable: this node cannot serve requests yet" (AccessPolicy.AwaitingRules.CheckAccess(Caller.Anonymous, read))
        expectError "IdentityMissing: authentication is required" (closed.CheckAccess(Caller.Anonymous, read))
        expectError "IdentityRefused: expired" (closed.CheckAccess(Caller.Refused "expired", read))
        expectError "PermissionDenied: expired" (closed.CheckAccess(Caller.Refused "expired", RequiredAccess.Replicate "t"))
        let policies = [ AccessPolicy.Unrestricted; AccessPolicy.AwaitingRules; closed; policy [] [ "eu", [] ] ]
        Expect.equal (policies |> List.map _.AllowsAll) [ true; false; false; false ] "checks may be skipped")

let private lockOut =
    testCase "a change of rules must leave its author a full administrator" (fun () ->
        for caller, given, expected in
            [ bob, rule "group:ops" "*" Right.Admin, "allowed"
              bob, rule "bob" "t" Right.Admin, "grant 'bob' admin on '*' first, and let another"
              bob, rule "bob" "*" Right.Write, "FailedPrecondition"
              Caller.Anonymous, rule "bob" "*" Right.Admin, "`regatta access token create YOU`" ] do
            expectError expected (AccessPolicy.CheckAdminLockout(array [ rule "root" "*" Right.Admin; given ], caller)))

let private advice =
    testCase "a refused site is told a grant that keeps its rights, and none for promote" (fun () ->
        for given, placements, right, expected in
            [ rule "node-1" "t" Right.Read, [], Right.Follow, "copy all tables, an administrator can run `regatta access grant group:"
              rule "group:eu-west" "*" Right.Follow, [], Right.Forward, "grant group:eu-west '*' follow,forward`"
              rule "node-1" "*" Right.Read, [], Right.Follow, "grant node-1 '*' read,follow`"
              rule "node-1" "*" Right.Follow, [ "*", [ "t" ] ], Right.Forward, "any client except administrators to its tables"
              rule "node-1" "*" Right.Follow, [], Right.Promote, "'promote', which is only for sites that are trusted" ] do
            expectError expected ((policy [ given ] placements).CheckAccess(node, RequiredAccess.OfCallingSite right)))

let private placements =
    testCase "the most specific placement limits a site, unless the site may lead or was forgotten" (fun () ->
        for right, placements, expected in
            [ Right.Follow, [], "ab"
              Right.Follow, [ "us*", [ "a" ] ], "ab"
              Right.Follow, [ "*", [ "a" ] ], "a"
              Right.Follow, [ "*", [ "a" ]; "eu-*", [ "b" ] ], "b"
              Right.Follow, [ "node-1", [ "a" ]; "eu-west*", [ "b" ] ], "a"
              Right.Promote, [ "eu-west", [ "a" ] ], "ab"
              Right.Promote, [ "eu-west", [ "*" ]; "node-1", [] ], "" ] do
            let policy = policy [ rule "other" "*" Right.Promote; rule "node-1" "*" right ] placements
            Expect.equal ("ab" |> String.filter (fun table -> policy.CanReplicate(node, string table))) expected $"%A{placements}"
            Expect.equal (policy.IsSiteForgotten "node-1") (expected = "") "forgotten")

let private limits =
    testCase "a limited site may connect and use its tables, but not lead" (fun () ->
        for tables, access, expected in
            [ [ "a" ], RequiredAccess.OfCallingSite Right.Follow, "allowed"
              [ "a" ], RequiredAccess.OfCallingSite Right.Forward, "allowed"
              [ "a" ], RequiredAccess.Replicate "a", "allowed"
              [ "a" ], RequiredAccess.Replicate "b", "is not allowed to replicate table 'b'"
              [ "a" ], RequiredAccess.OfCallingSite Right.Promote, "is not allowed to be promoted"
              [], RequiredAccess.OfCallingSite Right.Follow, "is not allowed to connect" ] do
            expectError expected (AccessPolicy.CheckPlacement(Placement("eu", array tables), access)))

let private commands =
    testCase "a command needs the right to read whatever its answer reveals" (fun () ->
        let key, keys = ReadOnlyMemory "k"B, RequiredAccess.AllKeys
        let txn isEtcd (op: TxnOp) = TxnCommand(array [], array [], array [ op ], IsEtcd = isEtcd)
        let compares = TxnCommand(array [ Compare(keys, CompareOperator.Equal, CompareTarget.Exists, key, 0L) ], array [], array [])

        let cases: (TableCommand * string) list =
            [ PutCommand(key, key, false), "write"
              PutCommand(key, key, true), "write read"
              DeleteRangeCommand(keys, false, false), "write"
              DeleteRangeCommand(keys, false, true), "write read"
              txn false (TxnOp.DeleteRange(keys, false, true)), "write read"
              txn true (TxnOp.DeleteRange(keys, false, true)), "write"
              txn true (TxnOp.DeleteRange(keys, true, false)), "write read"
              txn false (TxnOp.Range(keys, 0L, false, false)), "read"
              txn true (TxnOp.Txn compares), "read"
              RevokeLeaseCommand(1L, 0L, 0L), "write"
              CompactCommand 1L, "admin" ]

        for command, expected in cases do
            let rights = [ for access in RequiredAccess.For("t", command) -> AccessRule.FormatRights access.Right ]
            Expect.equal (String.concat " " rights) expected (command.GetType().Name))

let private validity =
    testCase "a rule that could never apply is refused" (fun () ->
        for given, expected in
            [ ruleAt "a/" "bob" "t@draft" Right.Write, "valid: bob t@draft write with the prefix a/."
              rule "bob" "t*" (Right.Admin ||| Right.OfReleases), "valid: bob t* admin,release,hotfix,reject."
              rule "bob" "*" Right.Follow, "valid: "
              rule "" "t" Right.Read, "must name an identity"
              rule "oidc:*" "t" Right.Read, "wildcards"
              rule "group:oidc:ops" "*" Right.Promote, "rights of sites"
              rule "group:" "t" Right.Read, "must name an identity"
              rule "a\nb" "t" Right.Read, "must name an identity"
              rule "bob" "t?" Right.Read, "tables must be"
              rule "bob" "t" Right.None, "must allow"
              rule "bob" "t@canary" Right.Read, "cannot name a ring"
              rule "bob" "t@draft" Right.Hotfix, "grant them on 't'"
              rule "bob" "t" Right.Follow, "apply to all tables"
              ruleAt "a/" "bob" "*" Right.Follow, "apply to all tables"
              ruleAt "a/" "bob" "t" Right.Release, "release applies to whole tables"
              ruleAt "a/" "bob" "t" Right.Admin, "admin applies to whole tables" ] do
            Expect.stringContains (given.Validate() |> defaultIfNull $"valid: {given}.") expected "the problem")

let private prefixes =
    test "a rule with a prefix covers the ranges whose keys all begin with it" {
        let covers (prefix: byte array) (key: byte array) (rangeEnd: byte array) =
            AccessRule("a", "t", ByteString.CopyFrom prefix, Right.Read)
                .Allows(RequiredAccess(Right.Read, "t", KeyRange.FromWire(ReadOnlyMemory key, ReadOnlyMemory rangeEnd)))

        // All keys of up to three letters of a small alphabet, which has the greatest byte.
        let letters = [ 0uy; 97uy; 98uy; 255uy ]

        let longer keys =
            [ for key in keys do
                  for letter in letters -> Array.append key [| letter |] ]

        let single = longer [ [||] ]
        let keys = single @ longer single
        let probes = keys @ longer (longer single)

        for prefix in keys do
            for key in keys do
                for rangeEnd in keys |> List.filter ((<>) [| 0uy |]) do
                    let range = KeyRange.FromWire(ReadOnlyMemory key, ReadOnlyMemory rangeEnd)
                    let inside = probes |> List.filter (fun probe -> range.Contains probe)
                    let all = inside |> List.forall (fun probe -> probe.AsSpan().StartsWith(ReadOnlySpan prefix))

                    if not inside.IsEmpty && covers prefix key rangeEnd && not all then
                        failtestf "%A was to cover %A to %A" prefix key rangeEnd

                    if covers prefix key [||] <> key.AsSpan().StartsWith(ReadOnlySpan prefix) then failtestf "%A and the key %A" prefix key

        Expect.isTrue (covers "a"B "a"B "b"B) "all keys that begin with a"
        Expect.isTrue (covers "ab"B "ab"B "ac"B) "all keys that begin with ab"
        Expect.isFalse (covers "a"B "a"B [| 0uy |]) "all keys from a on"
        Expect.isTrue (covers ""B [| 0uy |] [| 0uy |]) "all keys"
    }

let private reservedNames =
    test "a certificate cannot have the name or a group of a signed-in user" {
        let isAccepted (subject: string) =
            use key = ECDsa.Create ECCurve.NamedCurves.nistP256
            let request = X509Certificates.CertificateRequest(subject, key, HashAlgorithmName.SHA256)
            use certificate = request.CreateSelfSigned(DateTimeOffset.UnixEpoch, DateTimeOffset.UnixEpoch.AddDays 1.)
            Caller.FromCertificate(certificate).IsAuthenticated

        Expect.equal (List.map isAccepted [ "CN=bob, O=ops"; "CN=oidc:bob"; "CN=bob, O=oidc:ops" ]) [ true; false; false ] "accepted"
        Expect.equal (List.map isAccepted [ "CN=oidc.example.com"; "CN=oidc.ci:bob" ]) [ true; false ] "with a named issuer's prefix"
    }

// These texts are built for the audit log, before the call is authorized.
let private hugeNames =
    testCase "the text of a rule or placement stays short if its names have megabytes" (fun () ->
        let huge = String('x', 4 <<< 20)

        for text in [ string (ruleAt huge huge huge Right.Read); string (Placement(huge, array [ huge ])) ] do
            Expect.isLessThan text.Length 4096 "characters")

let tests =
    testList "access" [ hugeNames; reservedNames; decisions; strangers; lockOut; advice; placements; limits; commands; validity; prefixes ]
