/// Which calls the Authorizer records in the audit log, under which names, and in which file.
module Regatta.Server.Tests.AuthorizerAuditTests

open System
open System.IO
open System.Text.Json
open Expecto
open Google.Protobuf
open Microsoft.Extensions.Logging.Abstractions
open Regatta.Core
open Regatta.Server
open Regatta.Server.Access
open Regatta.Server.Calls
open Regatta.Server.Tests.AuthorizerFixtures
open Regatta.Testing.TaskFixtures

type private LogFile =
    | Main
    | Refused
    | Untrusted

/// From this size of the main file on, refusals and untrusted calls go to files of their own.
let private halfFull = 32L <<< 20

let private readEntries (path: string) (offset: int64) =
    if not (File.Exists path) then
        []
    else
        use file = new FileStream(path, FileMode.Open, FileAccess.Read, FileShare.ReadWrite, Position = offset)
        use reader = new StreamReader(file)
        let lines = reader.ReadToEnd().Split('\n', StringSplitOptions.RemoveEmptyEntries)
        [ for line in lines -> nonNull (JsonSerializer.Deserialize(line, AuditJson.Default.AuditEntry)) ]

/// The entries that the calls add to an audit log that is half full.
let private recordedWith includesWrites records (makeCalls: Authorizer -> unit) =
    use directory = new TempDirectory()
    let path = directory.PathOf "audit"
    using (File.Create path) _.SetLength(halfFull)
    let log = new AuditLog(path, includesWrites, NullLogger<AuditLog>.Instance)

    try
        makeCalls (AuthorizingNode(records, audit = log).Access)
    finally
        log.DisposeAsync().AsTask().GetAwaiter().GetResult()

    [ for entry in readEntries path halfFull -> Main, entry
      for entry in readEntries $"{path}.refused" 0L -> Refused, entry
      for entry in readEntries $"{path}.untrusted" 0L -> Untrusted, entry ]

let private recorded makeCalls = recordedWith true (rules ()) makeCalls

/// Runs a call as a transport does: the call ends with the refusal, or else with the handler's error.
let private serveWith (error: ServerError | null) (call: Call) (authorize: Call -> unit) =
    let outcome =
        try
            authorize call
            error
        with :? ServerException as e ->
            e.Error

    call.WriteAuditEntryAsync(outcome).GetAwaiter().GetResult()

let private serve call authorize = serveWith null call authorize
let private request (access: Authorizer) call (required: RequiredAccess list) = serve call (fun call -> access.Authorize(call, required))

/// The file, caller, site and result of each entry.
let private summary (entries: (LogFile * AuditEntry) list) =
    [ for file, entry in entries -> file, entry.Who, Option.ofObj entry.Site, entry.Result ]

let private entryOf who table result (subject: string | null) =
    AuditEntry(now, "node-a", who, "192.0.2.1:4000", "KV.Put", table, result, null, subject)

let private contents =
    [ testCase "an entry has the caller, table, subject, detail and result of its call" (fun () ->
          let entries =
              recorded (fun access ->
                  serve (callOf "root") (fun call ->
                      access.AuthorizeAccessChange(call, "a rule")
                      call.AuditDetail <- "a detail")

                  serveWith (ServerError.NotFound "no table") (callOf "ann") (fun call -> access.AuthorizeTableChange(call, "t")))

          let changed = AuditEntry(now, "node-a", "root", "192.0.2.1:4000", "KV.Put", "*", "OK", null, "a rule", Detail = "a detail")
          let failed = (entryOf "ann" "t" "OK" null).WithError(ServerError.NotFound "no table")
          Expect.equal entries [ Main, changed; Main, failed ] "the entries")

      testCase "administration and releases are always recorded, writes on request, and reads never" (fun () ->
          let release = RequiredAccess(Right.Release, "release", RequiredAccess.AllKeys)

          let tablesOf includesWrites =
              recordedWith includesWrites [] (fun access ->
                  request access (anonymous ()) []
                  request access (anonymous ()) [ read "read" ]
                  request access (anonymous ()) [ RequiredAccess.Admin "admin"; read "read" ]
                  request access (anonymous ()) [ release ]
                  serve (anonymous ()) (fun call -> access.Authorize(call, ByteString.CopyFromUtf8 "write", put true)))
              |> List.map (fun (_, entry) -> entry.Table)

          Expect.equal (tablesOf false) [ "admin"; "release" ] "without writes"
          Expect.equal (tablesOf true) [ "admin"; "release"; "write" ] "with writes")

      testCase "a call with several checks has one entry: its refusal, or else its first check" (fun () ->
          let entries =
              recorded (fun access ->
                  for name in [ "root"; "ann" ] do
                      serve (callOf name) (fun call ->
                          access.AuthorizeTableChange(call, "t")
                          access.AuthorizeTableChange(call, "u")))

          let expected = [ Main, "root", "t", "OK"; Refused, "ann", "u", "PermissionDenied" ]
          Expect.equal [ for file, entry in entries -> file, entry.Who, entry.Table, entry.Result ] expected "the entries")

      testCase "a refused listing and a wrong password are recorded, without the user name" (fun () ->
          let entries =
              recorded (fun access ->
                  serve (anonymous ()) access.AuthorizeListing
                  serve (anonymous ()) (fun call -> access.Authenticate(call, "bob's token", "bob")))

          Expect.equal (summary entries) (List.replicate 2 (Refused, "", None, "Unauthenticated")) "the entries"
          Expect.all entries (fun (_, entry) -> entry.Table = "" && isNull entry.Access) "no table and no subject")

      testCase "repeated admissions of a site are recorded once" (fun () ->
          let entries =
              recorded (fun access ->
                  for _ in 1..2 do
                      serve (siteCall "edge") access.AdmitSite
                      serve (siteCall "main") access.AdmitLeaderSite
                      serve (forwarded "" []) access.AdmitLeaderSite)

          let expected = [ for site in [ Some "edge"; Some "main"; None ] -> Untrusted, "", site, "Admitted" ]
          Expect.equal (summary entries) expected "the entries")

      testCase "a site can name clients and other sites only if it may forward calls" (fun () ->
          let namesOf records call required =
              [ for _, entry in recordedWith true records (fun access -> request access call required) -> entry.Who, entry.Site ]

          for path, who, site in
              [ [ "relay" ], "bob", "relay"
                [ "relay"; "standby" ], "bob", "relay via standby"
                [ "standby"; "edge" ], "", "edge"
                [ "standby"; "edge"; "relay" ], "", "edge via relay" ] do
              Expect.equal (namesOf (rules ()) (forwarded "bob" path) [ write "t" ]) [ who, site ] $"{path}"

          Expect.equal (namesOf [] (forwarded "bob" [ "edge" ]) [ write "t" ]) [ "bob", "edge" ] "without rules"
          let uncertified = FakeCall(user "bob", null, Some [ Caller.UncertifiedSite ])
          Expect.equal (namesOf [] uncertified [ write "t" ]) [ "", "" ] "without rules and without a certificate") ]

let private joins =
    [ testCase "only the successful first use of a join token is trusted" (fun () ->
          let refusal = ServerError(ErrorKind.PermissionDenied, "unknown join token")

          let entries =
              recorded (fun access ->
                  let join isFirstUse (call: Call) = access.AuthorizeJoin(call, "a key", null, isFirstUse)
                  serve (callOf "root") (join true)
                  serve (callOf "root") (join false)
                  serveWith (ServerError.Unavailable "no leader") (callOf "root") (join true)
                  serve (callOf "root") (fun call -> access.AuthorizeJoin(call, "a key", refusal, true)))

          let joined = entryOf "" "" "OK" "a key"
          let failed = joined.WithError(ServerError.Unavailable "no leader")
          Expect.equal entries [ Main, joined; Refused, joined.WithError refusal; Untrusted, joined; Untrusted, failed ] "the entries")

      testCase "a join token decides alone, also without an audit log" (fun () ->
          let access, call = authorizerOf (rules ()), anonymous ()
          expectAnswer "allowed" (fun () -> access.AuthorizeJoin(call, "a key", null, true))
          Expect.isTrue (isNull call.AuditCallback) "nothing is to be recorded"
          let refusal = ServerError(ErrorKind.PermissionDenied, "unknown join token")
          expectAnswer "unknown join token" (fun () -> access.AuthorizeJoin(call, "a key", refusal, true))) ]

let private trust =
    /// Everybody may write to the table "open".
    let filesOf (calls: Call list) =
        let records = rules () @ [ rule "*" "open" Right.Write; rule "owner" "*" (Right.Admin ||| Right.Follow) ]

        [ for call in calls do
              yield! recordedWith true records (fun access -> request access call [ write "open" ]) |> List.map fst ]

    [ testCase "a client is trusted if it is identified" (fun () ->
          Expect.equal (filesOf [ callOf "bob"; anonymous () ]) [ Main; Untrusted ] "with rules"
          let withoutRules = recordedWith true [] (fun access -> request access (anonymous ()) [ write "t" ])
          Expect.equal (List.map fst withoutRules) [ Main ] "without rules")

      testCase "a site's certificate at the client port is trusted only with promote, or admin on all tables" (fun () ->
          let calls = [ for name in [ "edge"; "standby"; "owner"; "web-server" ] -> callBy (nodeCertificate name) ]
          Expect.equal (filesOf calls) [ Untrusted; Main; Main; Main ] "the certificates of servers"
          Expect.equal (filesOf [ callBy (clientCertificate "edge") ]) [ Main ] "a client's certificate with a site's name")

      testCase "a forwarded call is trusted only if its client is identified and all its sites may be promoted" (fun () ->
          let calls = [ forwarded "bob" [ "standby" ]; forwarded "" [ "standby" ]; forwarded "bob" [ "relay"; "standby" ] ]
          Expect.equal (filesOf calls) [ Main; Untrusted; Untrusted ] "the files")

      testCase "repeated changes by a site are recorded once, unless it may be promoted or acts for a client" (fun () ->
          let twice (makeCall: Authorizer -> unit) = summary (recorded (fun access -> List.iter makeCall [ access; access ]))

          let changeBy site (access: Authorizer) =
              serve (forwarded "bob" [ site ]) (fun call -> access.AuthorizeChangeByRemoteSite(call, Right.Follow, "an address"))

          Expect.equal (twice (changeBy "relay")) [ Untrusted, "", Some "relay", "OK" ] "by a relay"

          let promote (access: Authorizer) =
              serve (siteCall "standby") (fun call -> access.AuthorizeChangeByRemoteSite(call, Right.Promote, "an epoch"))

          Expect.equal (twice promote) (List.replicate 2 (Main, "", Some "standby", "OK")) "by a standby"

          let forClient access = request access (forwarded "bob" [ "relay" ]) [ RequiredAccess.Replicate "t"; write "t" ]
          Expect.equal (twice forClient) (List.replicate 2 (Untrusted, "bob", Some "relay", "OK")) "for a client") ]

let tests = testList "audit log" (contents @ joins @ trust)
