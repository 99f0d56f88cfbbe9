/// Which certificates get in at the port for other nodes.
module Regatta.Transport.Tests.PeerTlsTests

open System
open System.Formats.Asn1
open System.IO
open System.Security.Cryptography
open System.Security.Cryptography.X509Certificates
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Logging.Abstractions
open Regatta.Security
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.Transport.Tests.PeerFixtures

/// A new certificate of a CA for these hosts, issued so many days ago for one day, with the CA "ours" to trust.
let certificate (issued: IssuedCertificates) authority hosts age =
    let name = Guid.NewGuid().ToString "N"
    issued.Issue(authority, name, hosts, age)
    Some(issued.Store(Some name, "ours", age))

/// The certificate of a node that takes all keys for revoked.
let private revoking (host: string) (issued: IssuedCertificates) =
    issued.Issue("ours", host, [ host ])
    Some(CertificateStore(issued.Files(Some host, "ours"), TimeProvider.System, NullLogger.Instance, IsKeyRevoked = fun _ -> true))

let private ofOrganization (site: string) (host: string) (issued: IssuedCertificates) =
    let authority, files = issued.Files(Some "ours", "ours"), issued.Files(Some host, "ours")
    use issuer = CertificateAuthority.Load(authority.Certificate, authority.Key)
    let struct (certificate, key) = issuer.Issue(host, [| host |], DateTimeOffset.UtcNow, TimeSpan.FromDays 1., site)
    File.WriteAllText(files.Certificate, certificate)
    File.WriteAllText(files.Key, key)
    Some(issued.Store(Some host, "ours"))

/// A node's certificate whose RSA key lacks the usual NULL parameters.
let private unusuallyEncoded (host: string) (issued: IssuedCertificates) =
    issued.Issue("ours", host, [ host ])
    let authority, files = issued.Files(Some "ours", "ours"), issued.Files(Some host, "ours")
    use issuer = X509Certificate2.CreateFromPemFile(authority.Certificate, authority.Key)
    use issuerKey = nonNull (issuer.GetECDsaPrivateKey())
    use usual = X509CertificateLoader.LoadCertificateFromFile(files.Certificate)
    use key = RSA.Create 2048
    let encoded = PublicKey key

    let request =
        CertificateRequest(usual.SubjectName, PublicKey(encoded.Oid, null, encoded.EncodedKeyValue), HashAlgorithmName.SHA256)

    Seq.iter request.CertificateExtensions.Add usual.Extensions
    let signer = X509SignatureGenerator.CreateForECDsa issuerKey

    use unusual =
        request.Create(issuer.SubjectName, signer, DateTimeOffset usual.NotBefore, DateTimeOffset usual.NotAfter, [| 1uy |])

    File.WriteAllText(files.Certificate, unusual.ExportCertificatePem())
    File.WriteAllText(files.Key, key.ExportPkcs8PrivateKeyPem())
    Some(issued.Store(Some host, "ours"))

/// A subject from its parts, each a set of attributes. The values have this type of string.
let private subjectOf (stringType: UniversalTagNumber) (parts: (string * string) list list) =
    let oids = dict [ "CN", "2.5.4.3"; "O", "2.5.4.10"; "OU", "2.5.4.11" ]
    let writer = AsnWriter AsnEncodingRules.DER
    writer.PushSequence() |> ignore

    for part in parts do
        writer.PushSetOf() |> ignore

        for name, value in part do
            writer.PushSequence() |> ignore
            writer.WriteObjectIdentifier oids[name]

            let bytes =
                if stringType = UniversalTagNumber.UniversalString then
                    Text.UTF32Encoding(true, false).GetBytes value
                else
                    Text.Encoding.UTF8.GetBytes value

            writer.WriteEncodedValue(ReadOnlySpan(Array.append [| byte stringType; byte bytes.Length |] bytes))
            writer.PopSequence()

        writer.PopSetOf()

    writer.PopSequence()
    X500DistinguishedName(writer.Encode())

let private utf8Subject = subjectOf UniversalTagNumber.UTF8String

/// A node's certificate with this subject.
let private withSubject (subject: X500DistinguishedName) (host: string) (issued: IssuedCertificates) =
    issued.Issue("ours", host, [ host ])
    let authority, files = issued.Files(Some "ours", "ours"), issued.Files(Some host, "ours")
    use issuer = X509Certificate2.CreateFromPemFile(authority.Certificate, authority.Key)
    use usual = X509CertificateLoader.LoadCertificateFromFile(files.Certificate)
    let request = CertificateRequest(subject, usual.PublicKey, HashAlgorithmName.SHA256)
    Seq.iter request.CertificateExtensions.Add usual.Extensions
    use renamed = request.Create(issuer, DateTimeOffset usual.NotBefore, DateTimeOffset usual.NotAfter, [| 1uy |])
    File.WriteAllText(files.Certificate, renamed.ExportCertificatePem())
    Some(issued.Store(Some host, "ours"))

let private multiValued =
    testCase "each attribute of a subject counts, also if it shares a part with others"
    <| fun () ->
        let namesOf parts =
            use key = ECDsa.Create ECCurve.NamedCurves.nistP256
            let request = CertificateRequest(utf8Subject parts, key, HashAlgorithmName.SHA256)
            use signed = request.CreateSelfSigned(DateTimeOffset.UnixEpoch, DateTimeOffset.UnixEpoch.AddDays 1.)
            let organizations = CertificateNames.Organizations signed |> Seq.sort |> List.ofSeq
            CertificateNames.CommonName signed, organizations, Option.ofObj (CertificateNames.JoinedSite signed)

        Expect.equal (namesOf [ [ "O", "eu"; "O", "acme" ]; [ "CN", "a" ] ]) ("a", [ "acme"; "eu" ], None) "as Go writes organizations"
        Expect.equal (namesOf [ [ "O", "eu"; "CN", "a" ] ]) ("a", [ "eu" ], None) "two types in one part"
        Expect.equal (namesOf [ [ "CN", "a"; "CN", "b" ]; [ "CN", "root" ] ]) ("", [], None) "several common names are no name"
        let units = [ "OU", "shop"; "OU", CertificateNames.JoinedNodeOrgUnit ]
        Expect.equal (namesOf [ units; [ "CN", "eu" ] ]) ("eu", [], Some "eu") "the mark of a joined site beside another unit"

let withCertificates body =
    task {
        let directory = Directory.CreateTempSubdirectory "regatta-tls-"

        try
            let issued = IssuedCertificates directory.FullName
            issued.CreateAuthority "ours"
            issued.CreateAuthority "another"
            do! body issued
        finally
            directory.Delete true
    }

let private accepted =
    taskCase "two nodes with certificates for their hosts exchange messages of any size"
    <| fun () ->
        withCertificates (fun issued ->
            task {
                use site =
                    new Site(
                        { defaultConfig [ 1L; 2L ] with
                            Certificates = fun id -> certificate issued "ours" [ $"node-%d{id}" ] 0.0 }
                    )

                let! node1, node2 = connectedPair site echo echo

                for size in [ 0; 1; 70_000; 5_000_000 ] do
                    let sent = Array.init size byte
                    let! replyFrom2 = call node1 2L 1L sent
                    let! replyFrom1 = call node2 1L 1L sent
                    Expect.isTrue (replyFrom2 = sent && replyFrom1 = sent) $"{size} bytes in both directions"
            })

/// Certificates of nodes 1 and 2, and what a node writes to its log.
let private refused: (string * (IssuedCertificates -> int64 -> CertificateStore option) * string) list =
    let right issued id = certificate issued "ours" [ $"node-%d{id}" ] 0.0
    let first wrong issued id = if id = 1L then wrong issued else right issued id
    let second wrong issued id = if id = 2L then wrong issued else right issued id

    [ "dials without TLS", first (fun _ -> None), "does not use TLS there, and this node does"
      "dials with a certificate of another CA",
      first (fun issued -> certificate issued "another" [ "node-1" ] 0.0),
      "is not signed by a trusted CA"
      "dials with a certificate that has expired", first (fun issued -> certificate issued "ours" [ "node-1" ] 2.0), "expired on"
      "listens with a certificate that has expired", second (fun issued -> certificate issued "ours" [ "node-2" ] 1.01), "expired on"
      "dials a node with a wrong clock, with a certificate that expired before that node's began",
      (fun issued id -> certificate issued "ours" [ $"node-%d{id}" ] (if id = 1L then 2.9 else 1.1)),
      "expired on"
      "dials with another node's certificate",
      first (fun issued -> certificate issued "ours" [ "node-3" ] 0.0),
      "Its certificate is for node-3, and not for node-1, the host of node 1 in this site"
      "dials with a client's certificate",
      first (fun issued -> certificate issued "ours" [] 0.0),
      "Its certificate is for no host, and not for node-1"
      "dials with a web server's wildcard certificate",
      first (fun issued -> certificate issued "ours" [ "node-1"; "*.example" ] 0.0),
      "does not name the site"
      "listens with a web server's wildcard certificate",
      second (fun issued -> certificate issued "ours" [ "node-2"; "*.example" ] 0.0),
      "does not name the site"
      "dials with a certificate of another organization", first (ofOrganization "south" "node-1"), "does not name the site"
      "dials without an organization, at a node that has two in one part of its subject,",
      second (withSubject (utf8Subject [ [ "O", "eu"; "O", "acme" ]; [ "CN", "node" ] ]) "node-2"),
      "does not name the site"
      "dials with another organization, where neither can be decoded,",
      (fun issued id -> withSubject (subjectOf UniversalTagNumber.UniversalString [ [ "O", $"org-%d{id}" ] ]) $"node-%d{id}" issued),
      "does not name the site"
      "dials with a revoked key", second (revoking "node-2"), "has a revoked key"
      "listens with a revoked key", first (revoking "node-1"), "has a revoked key"
      "dials with a key in an unusual encoding", first (unusuallyEncoded "node-1"), "has a key in an unusual encoding"
      "listens with a key in an unusual encoding", second (unusuallyEncoded "node-2"), "has a key in an unusual encoding"
      "listens with a certificate of another CA",
      second (fun issued -> certificate issued "another" [ "node-2" ] 0.0),
      "the other node's log might say why"
      "listens without TLS", second (fun _ -> None), "It uses TLS, and this node does not"
      "listens with another node's certificate",
      second (fun issued -> certificate issued "ours" [ "node-3" ] 0.0),
      "is not for 'node-2'; it is for node-3" ]

let private refusals =
    [ for name, certificates, reason in refused ->
          taskCase $"a node that {name} is refused, and the log says why"
          <| fun () ->
              withCertificates (fun issued ->
                  task {
                      use site = new Site({ defaultConfig [ 1L; 2L ] with Certificates = certificates issued })
                      use warnings = new WarningLog()
                      let! node2 = site.Start(2L, echo, warnings)
                      let! node1 = site.Start(1L, echo, warnings)
                      let! outcome = Task.WhenAny(warnings.WaitFor reason, connected node2 1L)
                      do! outcome
                      Expect.isFalse (node1[2L].IsConnected || node2[1L].IsConnected) "no connection"
                  }) ]

let private impostor =
    taskCase "a certificate for a node's host does not displace that node without the key of the site"
    <| fun () ->
        withCertificates (fun issued ->
            task {
                let setting =
                    { defaultConfig [ 1L; 2L ] with
                        Certificates = fun id -> certificate issued "ours" [ $"node-%d{id}" ] 0.0 }

                use site = new Site(setting)
                use warnings = new WarningLog()
                let! node2 = site.Start(2L, echo, warnings)
                let! _ = site.Start(1L, echo)
                do! connected node2 1L
                use other = new Site({ setting with Key = fun _ -> None })
                other.Addresses[2L] <- node2.LocalEndPoint
                let! _ = other.Start(1L, echo)
                do! warnings.WaitFor "node 1 is connected"
                Expect.isEmpty (warnings.Matching "replaced by a newer connection") "the member keeps its connection"
            })

let private expiry =
    taskCase "two nodes stay connected when their clocks pass the expiry of their certificates"
    <| fun () ->
        withCertificates (fun issued ->
            task {
                let age = 1.0 - TimeSpan.FromSeconds(8.0).TotalDays
                let stores = [ for id in 1..2 -> (certificate issued "ours" [ $"node-%d{id}" ] age).Value ]
                use site = new Site({ defaultConfig [ 1L; 2L ] with Certificates = fun id -> Some stores[int id - 1] })
                let! node1, _ = connectedPair site echo echo

                while DateTimeOffset.UtcNow < stores.Head.Current.NotAfter.Value.AddSeconds 1.0 do
                    stores |> List.iter _.CloseUntrusted()
                    do! Task.Delay 100

                let! reply = call node1 2L 1L [| 1uy |]
                Expect.equal reply [| 1uy |] "the reply"
            })

let tests = testList "Raft / peers with TLS" (multiValued :: accepted :: impostor :: Tier.medium expiry :: refusals)
