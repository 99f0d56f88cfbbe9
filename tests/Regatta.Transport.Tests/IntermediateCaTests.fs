/// A CA file that has an intermediate CA without its root.
module Regatta.Transport.Tests.IntermediateCaTests

open System
open System.IO
open System.Security.Cryptography
open System.Security.Cryptography.X509Certificates
open Expecto
open Microsoft.Extensions.Logging.Abstractions
open Regatta.Security
open Regatta.Testing.TaskFixtures

[<NoEquality; NoComparison>]
type private Holder = { Certificate: X509Certificate2; Key: ECDsa }

type private Kind =
    | Authority
    /// A CA that may sign no other CA.
    | LastAuthority
    | Leaf

let private newKey () = ECDsa.Create ECCurve.NamedCurves.nistP256

/// A certificate that is valid from ten days ago until so many days from now.
let private issueWith (key: ECDsa) (days: float) (kind: Kind) (name: string) (issuer: Holder option) =
    let request = CertificateRequest($"CN={name}", key, HashAlgorithmName.SHA256)
    request.CertificateExtensions.Add(X509BasicConstraintsExtension(kind <> Leaf, (kind = LastAuthority), 0, true))
    let issuerName = issuer |> Option.map _.Certificate.SubjectName |> Option.defaultValue request.SubjectName
    let signer = X509SignatureGenerator.CreateForECDsa(issuer |> Option.map _.Key |> Option.defaultValue key)
    let now = DateTimeOffset.UtcNow

    { Certificate = request.Create(issuerName, signer, now.AddDays -10., now.AddDays days, RandomNumberGenerator.GetBytes 8)
      Key = key }

let private issue kind name issuer = issueWith (newKey ()) 10. kind name (Some issuer)
let private toPem (holders: Holder list) = String.concat "\n" [ for holder in holders -> holder.Certificate.ExportCertificatePem() ]

let private load (authorities: string) =
    use scratch = new TempDirectory()
    let file = Path.Combine(Directory.CreateDirectory(scratch.Path).FullName, "ca.crt")
    File.WriteAllText(file, authorities)
    CertificateStore(CertificateFiles(Authorities = file), TimeProvider.System, NullLogger.Instance).Current

/// Why a process that trusts these CAs refuses a peer that sends this chain. Empty if it accepts the peer.
let private refusal (trusted: Holder list) (chain: Holder list) =
    try
        use _peer =
            (load (toPem trusted)).Verify([| 1uy |], toPem chain, chain.Head.Key.SignData([| 1uy |], HashAlgorithmName.SHA256))

        ""
    with :? CertificateException as e ->
        e.Message

let private root = issueWith (newKey ()) 10. Authority "root" None
let private team = issue Authority "team" root
let private node = issue Leaf "node" team
let private below = issue Authority "below" team
let private sibling = issue Authority "sibling" root
let private impostor = issueWith (newKey ()) 10. Authority "team" None
let private expired = issueWith (newKey ()) -1. Authority "expired" (Some team)
let private renewed days kind = issueWith team.Key days kind "team" (Some root)

let private accepted =
    [ "the peer sends only its own certificate", [ team ], [ node ]
      "the peer sends its whole chain", [ team ], [ node; team; root ]
      "the peer is further down", [ team ], [ issue Leaf "node" below; below ]
      "the peer sends an expired copy of the CA", [ team ], [ node; renewed -1. Authority ]
      "the file has the root too", [ team; root ], [ node ] ]

let private refused =
    [ "is of another CA of the same root", [ team ], [ issue Leaf "node" sibling; sibling; root ]
      "is of the root itself", [ team ], [ issue Leaf "node" root; root; team ]
      "names the CA, but has another signature", [ team ], [ issue Leaf "node" impostor; team ]
      "is of another CA with the same name", [ team ], [ issue Leaf "node" impostor; impostor ]
      "is signed by a node", [ team ], [ issue Leaf "other" node; node; team ]
      "is signed by a node whose certificate is in our file", [ node ], [ issue Leaf "other" node; node ]
      "is below a CA that has expired", [ team ], [ issue Leaf "node" expired; expired ]
      "has expired", [ team ], [ issueWith (newKey ()) -1. Leaf "node" (Some team) ]
      "depends on a CA that has expired in our file", [ renewed -1. Authority ], [ node; team ]
      "is further down than our copy of the CA allows", [ renewed 10. LastAuthority ], [ issue Leaf "node" below; below; team ] ]

let tests =
    testList
        "an intermediate CA"
        [ for name, trusted, chain in accepted do
              testCase $"is trusted if {name}" (fun () -> Expect.equal (refusal trusted chain) "" "the refusal")

          for name, trusted, chain in refused do
              testCase $"does not vouch for a certificate that {name}" (fun () ->
                  Expect.stringStarts (refusal trusted chain) "the certificate of" "the refusal")

          testCase "that is damaged is reported, although the file has an intact one" (fun () ->
              let error = Expect.throwsC (fun () -> load (toPem [ root ] + "\n" + (toPem [ team ])[..99]) |> ignore) _.Message
              Expect.stringContains error "has a damaged certificate" "the error") ]
