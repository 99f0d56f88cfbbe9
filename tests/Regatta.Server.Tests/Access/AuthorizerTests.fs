/// Which calls the Authorizer allows.
module Regatta.Server.Tests.AuthorizerTests

open System
open System.Text
open Expecto
open Google.Protobuf
open Regatta.Core
open Regatta.Server.Access
open Regatta.Server.Calls
open Regatta.Server.Options
open Regatta.Server.Tests.AuthorizerFixtures

let private clients =
    [ testCase "a client's token replaces its certificate, but a site's token is ignored" (fun () ->
          let access = authorizerOf (rules ())
          let fromSite = FakeCall(user "ann", "bob's token", Some [ Caller.FromSiteName "relay" ])
          let calls = [ callOf "ann"; withToken "bob's token" (user "ann"); withToken "unknown" (user "ann"); fromSite ]
          Expect.equal [ for call in calls -> access.GetSignInInfo(call).Name ] [ "ann"; "bob"; ""; "ann" ] "the callers")

      testCase "a password must be a token of the named user" (fun () ->
          let access = authorizerOf (rules ())
          let refusal = "WrongPassword: wrong password or user name"

          for name, password, expected in
              [ "bob", "bob's token", "allowed"; "root", "bob's token", refusal; "bob", "unknown", refusal; "", "unknown", refusal ] do
              expectAnswer expected (fun () -> access.Authenticate(anonymous (), name, password)))

      testCase "a node that awaits its rules refuses calls, and calls no password wrong" (fun () ->
          let access = AuthorizingNode([], awaitsRules = true).Access
          expectAnswer "Unavailable" (fun () -> access.Authenticate(anonymous (), "bob", "bob's token"))
          expectAnswer "Unavailable" (fun () -> access.Authorize(callOf "bob", [ read "t" ]))
          Expect.isTrue access.IsAccessControlEnabled "access control")

      testCase "a read or write needs its right, unless its call was authorized as a whole" (fun () ->
          let access = authorizerOf (rules ())
          let query: Query = Query.Paged(RangeQuery(RequiredAccess.AllKeys, 0L, false, false), 0L)
          let preauthorized = callOf "bob"
          preauthorized.PreauthorizedCaller <- user "bob"

          for call, table, expected in [ callOf "bob", "t", "allowed"; callOf "bob", "u", "RightMissing"; preauthorized, "u", "allowed" ] do
              expectAnswer expected (fun () -> access.Authorize(call, ByteString.CopyFromUtf8 table, put false))
              expectAnswer expected (fun () -> access.Authorize(call, ByteString.CopyFromUtf8 table, query)))

      testCase "a call needs all of its rights" (fun () ->
          let access = authorizerOf (rules ())
          expectAnswer "allowed" (fun () -> access.Authorize(callOf "bob", [ read "t"; write "t" ]))
          expectAnswer "may not read these keys of table 'u'" (fun () -> access.Authorize(callOf "bob", [ read "t"; read "u"; write "t" ])))

      testCase "without rules everybody may do everything" (fun () ->
          let access = authorizerOf []
          expectAnswer "allowed" (fun () -> access.AuthorizeTableChange(anonymous (), "t"))
          Expect.isTrue (access.Allows(anonymous (), RequiredAccess.SiteAdmin)) "allowed"
          Expect.isFalse access.IsAccessControlEnabled "access control")

      testCase "listing needs an identity, but no right" (fun () ->
          let access = authorizerOf (rules ())
          expectAnswer "allowed" (fun () -> access.AuthorizeListing(callOf "eve"))
          expectAnswer "IdentityMissing" (fun () -> access.AuthorizeListing(anonymous ()))
          Expect.equal (List.map access.AllowsListing [ callOf "eve"; anonymous () ]) [ true; false ] "allowed"

          let pages: ((string | null) * string) list = [ null, "eve"; null, ""; "bob's token", ""; "unknown", "eve" ]
          let allowed = [ for token, name in pages -> isNull (access.CheckListing(token, user name)) ]
          Expect.equal allowed [ true; false; true; false ] "allowed on an HTTP page")

      testCase "a stream ends when the rules no longer allow it" (fun () ->
          let node = AuthorizingNode(rules ())
          expectAnswer "RightMissing" (fun () -> node.Access.AuthorizeStream(callOf "bob", [ read "u" ]) |> ignore)
          let check = node.Access.AuthorizeStream(callOf "bob", [ read "t" ])
          node.Commit [ rule "bob" "t" Right.Read ]
          expectAnswer "allowed" check.Invoke
          node.Commit [ rule "bob" "t" Right.Write ]
          expectAnswer "RightMissing" check.Invoke)

      testCase "the allowed range of a key is the widest prefix that has the key and the right" (fun () ->
          let prefixes = [ "a/b/", Right.Read; "a/", Right.Read; "a", Right.Write; "z", Right.Read ]
          let access = authorizerOf (rules () @ [ for prefix, right in prefixes -> ruleAt prefix "eve" "t" right ])

          let startOf call (key: byte array) =
              access.FindAllowedRange(call, Right.Read, "t", ReadOnlyMemory key)
              |> Option.ofNullable
              |> Option.map (fun range -> Encoding.UTF8.GetString range.Start.Span)

          Expect.equal (startOf (callOf "eve") "a/b/c"B) (Some "a/") "under two prefixes"
          Expect.equal (startOf (callOf "eve") "b"B) None "under no prefix") ]

let private administration =
    [ testCase "changing a table needs admin on it, and changing a quota or access needs admin on all tables" (fun () ->
          let access = authorizerOf (rules ())

          for name, forTable, forSite in
              [ "root", "allowed", "allowed"; "ann", "allowed", "RightMissing"; "bob", "RightMissing", "RightMissing" ] do
              expectAnswer forTable (fun () -> access.AuthorizeTableChange(callOf name, "t"))
              expectAnswer forSite (fun () -> access.AuthorizeQuotaChange(callOf name, "a quota"))
              expectAnswer forSite (fun () -> access.AuthorizeAccessChange(callOf name, "a rule")))

      testCase "no table can be changed if tables.enabled is false" (fun () ->
          let access = AuthorizingNode(rules (), ServerOptions(TablesEnabled = false)).Access

          expectAnswer "FailedPrecondition: creating and deleting tables is disabled" (fun () ->
              access.AuthorizeTableChange(callOf "root", "t")))

      testCase "tables.token is required only while there are no rules" (fun () ->
          for records, call, expected in
              [ [], withToken "secret" Caller.Anonymous, "allowed"
                [], withToken "guess" Caller.Anonymous, "TablesTokenRefused: Invalid token"
                [], anonymous (), "TablesTokenRefused: Request unauthenticated with bearer"
                rules (), callOf "root", "allowed" ] do
              let access = AuthorizingNode(records, ServerOptions(TablesToken = "secret")).Access
              expectAnswer expected (fun () -> access.AuthorizeTableChange(call, "t")))

      testCase "with access.require-admin-cert, the right to change access cannot come from a token" (fun () ->
          let root, edge = clientCertificate "root", nodeCertificate "edge"
          let onlyToken = [ token "root's token" "root" None ]
          let openToAll = rules () @ [ rule "*" "*" Right.Admin ]

          for records, call, expected in
              [ rules (), callBy root, "allowed"
                rules (),
                withToken "root's token" Caller.Anonymous,
                "PermissionDenied: this call needs an administrator's client certificate"
                rules (), withToken "root's token" edge, "use --cert and --key, and no token"
                openToAll, withToken "unknown" edge, "PermissionDenied"
                [], withToken "tables.token" root, "allowed"
                onlyToken, withToken "root's token" edge, "FailedPrecondition"
                [], anonymous (), "FailedPrecondition" ] do
              let access = AuthorizingNode(records, ServerOptions(AccessChangesRequireCertificate = true)).Access
              expectAnswer expected (fun () -> access.AuthorizeAccessChange(call, "a rule")))

      testCase "a new credential cannot outlive the caller's token" (fun () ->
          let expiry = now.AddHours 1.
          let access = authorizerOf (token "brief" "root" (Some expiry) :: rules ())

          for secret, expiresAt, expected in
              [ "root's token", None, "allowed"
                "brief", Some expiry, "allowed"
                "brief", Some(expiry.AddSeconds 1.), "the token would outlive your own token, which expires at 2030-01-01 01:00:00Z"
                "brief", None, "Use a client certificate or a permanent token" ] do
              let call = withToken secret Caller.Anonymous
              expectAnswer expected (fun () -> access.ThrowIfOutlivesCaller(call, Option.toNullable expiresAt, "the token")))

      testCase "a token that expires during its call creates no credential, unless there are no rules" (fun () ->
          let brief = token "brief" "root" (Some(now.AddHours 1.))

          let create (node: AuthorizingNode) secret () =
              node.Time.Advance(TimeSpan.FromHours 1.)
              node.Access.ThrowIfOutlivesCaller(withToken secret Caller.Anonymous, Nullable(), "the token")

          expectAnswer "IdentityRefused: the token expired" (create (AuthorizingNode(brief :: rules ())) "brief")
          expectAnswer "allowed" (create (AuthorizingNode []) "tables.token")) ]

let private sites =
    [ testCase "a site needs the right follow, unless the replication port has no TLS" (fun () ->
          let access = authorizerOf (rules ())
          let withoutTls = forwarded "" []

          for call, expected in [ siteCall "edge", "allowed"; siteCall "stranger", "lacks the right 'follow'"; withoutTls, "allowed" ] do
              expectAnswer expected (fun () -> access.AdmitSite call)
              Expect.equal (access.CanSiteFollow call) (expected = "allowed") "it can follow")

      testCase "the leader site needs no right, but a certificate that is not revoked" (fun () ->
          let valid, stolen, replaced = nodeCertificate "main", nodeCertificate "main", nodeCertificate "invited"
          let access = authorizerOf (rules () @ [ revocation stolen; invitation "invited" ])
          expectAnswer "allowed" (fun () -> access.AdmitLeaderSite(siteCallBy valid))
          expectAnswer "has a revoked key" (fun () -> access.AdmitLeaderSite(siteCallBy stolen))
          expectAnswer "was revoked when a join token was created" (fun () -> access.AdmitLeaderSite(siteCallBy replaced)))

      testCase "an invitation revokes a site's certificate even without rules" (fun () ->
          let access = authorizerOf [ invitation "invited" ]
          expectAnswer "was revoked" (fun () -> access.AdmitSite(siteCallBy (nodeCertificate "invited")))
          expectAnswer "allowed" (fun () -> access.AdmitSite(siteCall "other")))

      testCase "a change by a remote site needs the right that the handler names" (fun () ->
          let access = authorizerOf (rules ())
          expectAnswer "allowed" (fun () -> access.AuthorizeChangeByRemoteSite(siteCall "standby", Right.Promote, "an epoch"))

          expectAnswer "lacks the right 'promote'" (fun () ->
              access.AuthorizeChangeByRemoteSite(siteCall "relay", Right.Promote, "an epoch")))

      testCase "a forwarded call needs the rights of its client and of every site on its path" (fun () ->
          let access = authorizerOf (rule "mute" "*" Right.Forward :: rules ())

          for client, path, required, expected in
              [ "bob", [ "relay" ], [ write "t" ], "allowed"
                "bob", [ "relay"; "standby" ], [ write "t" ], "allowed"
                "bob", [ "relay" ], [ write "u" ], "'bob' may not write"
                "bob", [ "mute" ], [ write "t" ], "'mute' lacks the right 'follow'"
                "bob", [ "edge" ], [ write "t" ], "'edge' lacks the right 'forward'"
                "bob", [ "edge" ], [ RequiredAccess.Replicate "t"; write "t" ], "'edge' lacks the right 'forward'"
                "bob", [ "relay"; "edge"; "standby" ], [ write "t" ], "'edge' lacks the right 'forward'"
                "", [ "edge"; "relay" ], [ RequiredAccess.Replicate "t" ], "allowed"
                "", [ "stranger"; "relay" ], [ RequiredAccess.Replicate "t" ], "'stranger' lacks the right 'follow'" ] do
              expectAnswer expected (fun () -> access.Authorize(forwarded client path, required)))

      testCase "a site that may not forward calls learns nothing about a client's rights" (fun () ->
          let access = authorizerOf (rules ())
          expectAnswer "lacks the right 'follow'" (fun () -> access.Authorize(forwarded "bob" [ "stranger" ], [ write "u" ]))
          expectAnswer "lacks the right 'forward'" (fun () -> access.Authorize(forwarded "bob" [ "edge" ], [ write "u" ])))

      testCase "only sites that may be promoted can forward an administrator's call" (fun () ->
          let access = authorizerOf (rules ())
          let refusal = "came through the node 'relay', which is not trusted"

          for path, expected in [ [ "standby" ], "allowed"; [], "allowed"; [ "relay" ], refusal; [ "relay"; "standby" ], refusal ] do
              expectAnswer expected (fun () -> access.Authorize(forwarded "root" path, [ write "t" ]))
              Expect.equal (access.Allows(forwarded "root" path, write "t")) (expected = "allowed") "allowed")

      testCase "a relay can forward an administrator's call only if a lesser right allows that same call" (fun () ->
          let access = authorizerOf (rule "root" "u" Right.Write :: rules ())
          let refusal = "which is not trusted to forward administrators' calls"

          for required, expected in [ write "u", "allowed"; write "t", refusal; RequiredAccess.Admin "u", refusal ] do
              expectAnswer expected (fun () -> access.Authorize(forwarded "root" [ "relay" ], [ required ])))

      testCase "a site's placement limits every call that passes through it, with and without rules" (fun () ->
          for records in [ []; rules () ] do
              let access = authorizerOf (placement "relay" [ "t" ] :: records)

              for path, allowed in [ [ "relay" ], [ "t" ]; [ "relay"; "standby" ], [ "t" ]; [ "standby" ], [ "t"; "u" ] ] do
                  let call = forwarded "" path
                  let replicate table = RequiredAccess.Replicate table
                  let passing (isAllowed: string -> bool) = List.filter isAllowed [ "t"; "u" ]
                  Expect.equal (passing (fun table -> isNull (access.CheckAndAudit(call, [ replicate table ])))) allowed $"checked: {path}"
                  Expect.equal (passing (fun table -> access.Allows(call, replicate table))) allowed $"allowed: {path}"
                  Expect.equal (passing (access.GetReplicableTableFilter call).Invoke) allowed $"listed: {path}")

      testCase "a relayed call reaches only the tables that all of its sites have" (fun () ->
          let access = authorizerOf [ placement "edge" [ "t"; "u" ]; placement "relay" [ "u"; "v" ] ]
          let isListed = access.GetReplicableTableFilter(forwarded "" [ "edge"; "relay" ])
          Expect.equal (List.filter isListed.Invoke [ "t"; "u"; "v" ]) [ "u" ] "the tables")

      testCase "a site's placement also limits its certificate at the client port" (fun () ->
          let access = authorizerOf (rules () @ [ placement "edge" [ "u" ] ])
          let call = withToken "bob's token" (nodeCertificate "edge")
          expectAnswer "site 'edge' is limited to the tables u" (fun () -> access.Authorize(call, [ read "t" ]))
          Expect.isFalse (access.FindAllowedRange(call, Right.Read, "t", ReadOnlyMemory "k"B)).HasValue "an allowed range") ]

let tests = testList "decisions" (clients @ administration @ sites)
