/// An Authorizer without a node: its catalogue is in memory, and its calls come from no transport.
module internal Regatta.Server.Tests.AuthorizerFixtures

open System
open System.Collections.Immutable
open System.Security.Cryptography
open System.Security.Cryptography.X509Certificates
open Expecto
open Google.Protobuf
open Microsoft.Extensions.Logging.Abstractions
open Microsoft.Extensions.Time.Testing
open Regatta.Core
open Regatta.Core.Apply
open Regatta.Server
open Regatta.Server.Access
open Regatta.Server.Calls
open Regatta.Server.Catalogue
open Regatta.Server.Options
open Regatta.Testing.Tables

type Right = AccessRights

let now = DateTimeOffset(2030, 1, 1, 0, 0, 0, TimeSpan.Zero)

/// `sites` is the forwarding path of a call to the replication port, and None for a call to the client port.
type FakeCall(identity: Caller, token: string | null, sites: Caller list option) =
    inherit Call()
    let path = defaultArg sites []

    override _.Identity = identity
    override _.BearerToken = token
    override _.IsFromSite = sites.IsSome
    override _.CallingSite = List.tryLast path |> Option.toObj
    override _.ForwardingPath = path
    override _.MethodName = "KV.Put"
    override _.PeerAddress = "192.0.2.1:4000"
    override _.ClientName = identity.Name
    override _.Deadline = DateTime.MaxValue
    override _.Cancellation = Threading.CancellationToken.None
    override _.Disconnected = Threading.CancellationToken.None
    override _.FollowerPosition = raise (NotSupportedException())
    override _.AllowsForwarding = false
    override _.RequiresLeader = false
    override _.IsMonitoringTool = false
    override _.ApplicationName = ""
    override _.StagedReadRate = raise (NotSupportedException())
    override _.ReplyMemory = raise (NotSupportedException())
    override val Session = null with get, set
    override val CommitMessage = "" with get, set
    override _.BeginStage _ = ()

let user (name: string) = Caller(name, ImmutableArray.Empty)

let private certified (usage: string) (name: string) =
    use key = ECDsa.Create ECCurve.NamedCurves.nistP256
    let request = CertificateRequest($"CN={name}", key, HashAlgorithmName.SHA256)
    let usages = OidCollection()
    usages.Add(Oid usage) |> ignore
    request.CertificateExtensions.Add(X509EnhancedKeyUsageExtension(usages, false))
    use certificate = request.CreateSelfSigned(now, now.AddDays 1.)
    Caller.FromCertificate certificate

let clientCertificate name = certified "1.3.6.1.5.5.7.3.2" name
let nodeCertificate name = certified "1.3.6.1.5.5.7.3.1" name

let callBy (identity: Caller) : Call = FakeCall(identity, null, None)
let callOf (name: string) = callBy (user name)
let anonymous () = callOf ""
let withToken (token: string) (identity: Caller) : Call = FakeCall(identity, token, None)
let siteCallBy (site: Caller) : Call = FakeCall(Caller.Anonymous, null, Some [ site ])

/// A client's call that came through these sites. Without sites, the replication port has no TLS.
let forwarded (client: string) (sites: string list) : Call = FakeCall(user client, null, Some(List.map Caller.FromSiteName sites))

let siteCall (site: string) = forwarded "" [ site ]

let ruleAt (prefix: string) principal tables rights =
    AccessRecords.PutOp(AccessRule(principal, tables, ByteString.CopyFromUtf8 prefix, rights))

let rule principal tables rights = ruleAt "" principal tables rights
let placement sites (tables: string list) = AccessRecords.PutOp(Placement(sites, ImmutableArray.CreateRange tables))
let revocation (caller: Caller) = AccessRecords.RevokeKeyOp(nonNull caller.KeyHash)
let record (key: byte array) (value: byte array) = TxnOp.Put(ReadOnlyMemory key, ReadOnlyMemory value, false)

let token (secret: string) owner (expiresAt: DateTimeOffset option) =
    let id = StoredToken.FormatId(AccessRecords.HashToken secret, Option.toNullable expiresAt)
    record (AccessRecords.TokenKey id) (AccessRecords.EncodeToken(owner, now))

/// Revokes the site's earlier certificates.
let invitation site = record (AccessRecords.InvitationKey "hash") (AccessRecords.Encode(InvitationRecord(1, site, [||], [||], now, 0L, "")))

/// The users root, ann and bob, and the sites edge, relay and standby.
let rules () =
    [ rule "root" "*" Right.Admin
      rule "ann" "t" Right.Admin
      rule "bob" "t" (Right.Read ||| Right.Write)
      rule "edge" "*" Right.Follow
      rule "relay" "*" (Right.Follow ||| Right.Forward)
      rule "standby" "*" Right.OfSites
      token "root's token" "root" None
      token "bob's token" "bob" None ]

let read table = RequiredAccess.ReadAll table
let write table = RequiredAccess(Right.Write, table, RequiredAccess.AllKeys)
let put (wantsPrevious: bool) : TableCommand = PutCommand(ReadOnlyMemory "k"B, ReadOnlyMemory "v"B, wantsPrevious)

/// A node's Authorizer, whose catalogue starts with these records.
type AuthorizingNode(records: TxnOp.Put list, ?options: ServerOptions, ?audit: AuditLog, ?awaitsRules: bool) =
    let time = FakeTimeProvider now
    let store = MemoryTableStore(Incarnation(Guid.Empty, CatalogueKeys.CatalogueIncarnation))
    let catalogue = TableCatalogue(FakeGroups.groupOf CatalogueKeys.CatalogueGroupId store, Guid.Empty, time)
    let initialSync = InitialSyncTarget(if awaitsRules = Some true then InitialSyncTarget.UnknownRevision else 0L)
    let policies = AccessPolicyCache(catalogue, ServedTables(CatalogueInitialSync = initialSync), time, NullLogger<_>.Instance)
    let authorizer = Authorizer(policies, Option.toObj audit, defaultArg options (ServerOptions(NodeName = "node-a")), time)
    let mutable index = 0L

    let applyCommand (command: TableCommand) =
        let writer = Codecs.EntryWriter()
        writer.Append command
        index <- index + 1L
        TableStateMachine(store, Guid.Empty).Apply(ReadOnlySpan [| CommittedEntry(index, 1L, writer.ToPayload(), null) |])
        policies.Load()

    let apply (changes: TxnOp list) =
        applyCommand (TxnCommand(ImmutableArray.Empty, ImmutableArray.CreateRange changes, ImmutableArray.Empty))

    let commit (records: TxnOp.Put list) = apply [ for record in records -> record :> TxnOp ]

    do commit records

    member _.Access = authorizer
    member _.Time = time
    member _.Policies = policies
    member _.Catalogue: ITableReader = store
    member _.Apply command = applyCommand command
    member _.Commit records = commit records
    member _.Delete(record: TxnOp.Put) = apply [ TxnOp.DeleteRange(KeyRange.Single record.Key, false, false) ]

let authorizerOf records = AuthorizingNode(records).Access

/// The kind and message of the refusal contain the text; "allowed" stands for no refusal.
let expectAnswer (text: string) (authorize: unit -> unit) =
    let answer =
        try
            authorize ()
            "allowed"
        with :? ServerException as e ->
            $"{e.Error.Kind}: {e.Message}"

    if text = "allowed" then Expect.equal answer text "the answer" else Expect.stringContains answer text "the answer"
