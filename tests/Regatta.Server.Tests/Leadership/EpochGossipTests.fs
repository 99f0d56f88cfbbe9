/// Which announcements a node checks again, and whose address a site may overwrite.
module Regatta.Server.Tests.EpochGossipTests

open System
open System.IO
open System.Security.Cryptography
open System.Security.Cryptography.X509Certificates
open System.Threading
open Expecto
open Google.Protobuf
open Microsoft.Extensions.Logging.Abstractions
open Microsoft.Extensions.Time.Testing
open Regatta.Protocol.Replication
open Regatta.Replication
open Regatta.Security
open Regatta.Server.Calls
open Regatta.Server.Leadership
open Regatta.Storage.DataDirectory
open Regatta.Server.Tests.AuthorizerFixtures
open Regatta.Server.Tests.SiteFixtures

/// Returns the signature of the announcement that the node passes on afterwards.
let private announce (site: SiteParts) (epoch: int64) (address: string) (signature: string) =
    let message =
        Meeting(
            HistoryId = CommandProtoMapper.Id Guid.Empty,
            Epoch = CommandProtoMapper.ToProto(forcedBy otherId epoch),
            Signature = ByteString.CopyFromUtf8 signature
        )

    message.LeaderAddresses.Add address
    site.Get<EpochGossip>().HandleAsync(message, [], CancellationToken.None).GetAwaiter().GetResult().Signature.ToStringUtf8()

let private afterAnnouncement name (check: SiteParts -> unit) =
    testCase name (fun () ->
        use site = followerSite ()
        Expect.equal (announce site 1L "http://us:8444" "first") "first" "the first announcement"
        check site)

let private selfSigned () =
    use key = ECDsa.Create ECCurve.NamedCurves.nistP256
    let request = CertificateRequest("CN=eu", key, HashAlgorithmName.SHA256)
    use certificate = request.CreateSelfSigned(now.AddDays -1., now.AddDays 1.)
    let file = Path.GetTempFileName()

    try
        File.WriteAllLines(file, [ certificate.ExportCertificatePem(); key.ExportPkcs8PrivateKeyPem() ])
        CertificateStore(CertificateFiles(Certificate = file, Key = file), FakeTimeProvider now, NullLogger.Instance)
    finally
        File.Delete file

/// Whether the caller can register a new address for a node. Node 1 of standby (`otherId`) and of edge (`thirdId`) is registered.
let private registers (caller: string) (id: Guid) (nodeId: uint64) =
    let records = rules () @ [ siteNode otherId "standby" "standby"; siteNode thirdId "edge" "edge" ]
    use site = new SiteParts(NodeRole.Leader, records, selfSigned ())
    site.PassStartup()
    let registry = site.Get<SiteNodeRegistry>()
    let node = SiteNode(Site = CommandProtoMapper.Id id, NodeId = nodeId, SiteName = caller, Address = "http://new:8444")
    registry.RegisterAsync(node, Caller.FromSiteName caller, null, CancellationToken.None).GetAwaiter().GetResult()
    registry.RegisteredNodes() |> Seq.exists (fun record -> record.Address = node.Address)

let tests =
    testList
        "epoch gossip"
        [ afterAnnouncement "checks a repeated announcement again only after a minute" (fun site ->
              site.Time.Advance(TimeSpan.FromSeconds 59.)
              Expect.equal (announce site 1L "http://us:8444" "second") "first" "within the minute"
              site.Time.Advance(TimeSpan.FromSeconds 1.)
              Expect.equal (announce site 1L "http://us:8444" "third") "third" "after the minute")
          afterAnnouncement "checks the announcement of a later epoch at once" (fun site ->
              Expect.equal (announce site 2L "http://us:8444" "second") "second" "the announcement")
          afterAnnouncement "checks an announcement with other addresses at once" (fun site ->
              Expect.equal (announce site 1L "http://moved:8444" "second") "second" "the announcement")
          afterAnnouncement "checks a repeated announcement at once after a restart" (fun site ->
              site.Create<EpochGossip>() |> ignore
              Expect.equal (announce site 1L "http://us:8444" "second") "second" "the announcement")
          testCase "lets only a site with the right 'promote' set the address of a protected node" (fun () ->
              Expect.isFalse (registers "edge" localId 2UL) "a node of the leader site"
              Expect.isFalse (registers "edge" otherId 1UL) "a node that can be promoted"
              Expect.isTrue (registers "standby" otherId 1UL) "the node itself")
          testCase "lets any site set the address of a node that is not protected" (fun () ->
              Expect.isTrue (registers "edge" thirdId 1UL) "a node that cannot be promoted"
              Expect.isTrue (registers "edge" otherId 2UL) "a node that is not registered") ]
