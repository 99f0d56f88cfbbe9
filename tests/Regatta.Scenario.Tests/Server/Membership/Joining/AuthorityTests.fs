/// CAs that expire, and CAs that have not reached every site.
module Regatta.Scenario.Tests.AuthorityTests

open System
open System.IO
open System.Security.Cryptography
open System.Security.Cryptography.X509Certificates
open System.Text.RegularExpressions
open System.Threading.Tasks
open Expecto
open Regatta.Scenario.Tests.Inviting
open Regatta.Protocol.V1Ext
open Regatta.Security
open Regatta.Server.Health.Reports
open Regatta.Testing
open Regatta.Testing.Sites

let private expiry =
    onRealNodes "status and the metric show a root or an intermediate CA that expires before the node's certificate" (fun fleet ->
        task {
            let today = DateTimeOffset.UtcNow
            let keys = Map [ for name in [ "root"; "middle"; "node" ] -> name, ECDsa.Create ECCurve.NamedCurves.nistP256 ]

            let issue (name: string) (issuer: string) (days: float) =
                let request = CertificateRequest($"CN={name}", keys[name], HashAlgorithmName.SHA256)
                let hosts = SubjectAlternativeNameBuilder()
                hosts.AddIpAddress Net.IPAddress.Loopback
                request.CertificateExtensions.Add(hosts.Build())
                request.CertificateExtensions.Add(X509BasicConstraintsExtension(name <> "node", false, 0, true))
                let signer = X509SignatureGenerator.CreateForECDsa keys[issuer]
                let serial = [| byte days |]
                use issued = request.Create(X500DistinguishedName $"CN={issuer}", signer, today.AddDays -1., today.AddDays days, serial)
                issued.ExportCertificatePem() + "\n"

            let nodePem, ca = fleet.Path "node.pem", fleet.Path "ca.crt"
            File.WriteAllText(ca, issue "root" "root" 2.)
            File.WriteAllText(nodePem, issue "node" "middle" 100. + issue "middle" "root" 3. + keys["node"].ExportPkcs8PrivateKeyPem())
            let! node = fleet.Leader [ "--tls.cert"; nodePem; "--tls.key"; nodePem; "--tls.ca"; ca; "--tls.client-auth"; "false" ]
            let! metrics = node.Metrics()

            for file, days in [ "ca.crt", 2.; "node.pem", 3. ] do
                let time = today.AddDays days
                Expect.isMatch metrics $"regatta_certificate_not_after_seconds.*{file}.* {time.ToUnixTimeSeconds()}" file
                do! waitForOutput $"a certificate expires at {time:u}" (fun () -> node.Run $"status --cacert {ca}")

            let expiredCa = fleet.Path "expired.crt"
            File.WriteAllText(expiredCa, issue "root" "root" -0.5)
            let! refused = node.Run $"kv get k --cacert {expiredCa}"
            Expect.stringContains refused.Errors "depends on the CA 'root', whose certificate expired on" "the error names the CA"
        })

let private comparison =
    testCase "a site lacks a CA if one of its nodes does, but not if its CAs are unknown or it has no join CA at all" (fun () ->
        let site (nodes: int list list) =
            let authority (id: int) = TrustedAuthority(Fingerprint = uint64 id, IsForJoins = (id >= 10))
            let report = SiteReport()
            report.Authorities.AddRange(TrustedCaComparison.Merge [ for ids in nodes -> List.map authority ids ])
            report

        let leaderSite = site [ [ 1; 2; 10 ]; [ 1; 10 ] ]
        let missing report = TrustedCaComparison.DescribeMissing(report, leaderSite) |> Seq.length
        Expect.equal (missing leaderSite) 1 "at the leader site itself"

        for nodes, expected in [ [ [ 1; 2; 3 ]; [] ], 0; [ [] ], 0; [ [ 1; 2 ]; [ 1 ] ], 1; [ [ 1; 11 ] ], 2 ] do
            Expect.equal (missing (site nodes)) expected $"%A{nodes}")

let private rotation =
    onRealNodes "a joined node fetches a new CA at its start and while it runs, and status names it while it cannot" (fun fleet ->
        task {
            let tls = SecuredFleet fleet
            let! home = tls.Leader [ "--api.ca-filename"; tls.File "both.crt" ]
            let! shop = tls.Join(home, "shop")
            let files = nonNull (Regatta.Server.Membership.Joining.JoinCredentialFiles.Find shop.Data)

            let add (file: string) =
                use added = CertificateAuthority.Create(file, DateTimeOffset.UtcNow, TimeSpan.FromDays 30.)
                File.AppendAllText(tls.File file, added.Certificate)
                added.Certificate.Trim()

            let arrives (pem: string) (file: string) =
                until $"{file} has it" (fun () -> Task.FromResult(File.ReadAllText(file).Contains pem))

            // Reports do not list the CAs of clients, so only the start makes the node ask. Its first attempt fails.
            do! shop.Stop()
            do! home.Stop()
            let forClients = add "both.crt"
            shop.Launch()
            do! fleet.WaitForLog $"no node of the leader site answers at {Uri(home.ReplicationAddress).Authority}"
            do! home.Start()
            do! arrives forClients files.ClientCaFile

            File.Move(tls.File "join-ca.key", tls.File "away")
            let forSites = add "ca.crt"
            do! waitForOutput "shop: a node lacks a CA of the leader site" (fun () -> tls.Run(home, "status"))
            File.Move(tls.File "away", tls.File "join-ca.key")
            do! arrives forSites files.SiteCertificates.Authorities
            let isCurrent outcome = outcome.Output.Contains "shop" && not (outcome.Output.Contains "lacks a CA")
            do! eventually "the finding ends" isCurrent (fun () -> tls.Run(home, "status"))
        })

/// The node has missed a new CA, and the change of `color` from red to green. It catches up only when it restarts with the token.
let private expectStaleUntilItJoins (tls: SecuredFleet) (node: Node) (token: string) (runWithNewCa: Node -> string -> Task<Outcome>) =
    task {
        let! stale = tls.Run(node, "kv get color") |> output
        Expect.equal stale "red" "what a certificate of the old CA reads"
        do! node.Stop()
        do! node.Start [ "--join"; token ]
        do! waitForOutput "green" (fun () -> runWithNewCa node "kv get color")
    }

let private missedReplacement =
    onRealNodes "a joined node that misses the replacement of the CA gets no new data until it has a new token" (fun fleet ->
        task {
            let tls = SecuredFleet fleet
            let! home = tls.Leader [ "--tables.names"; "default" ]
            let! shop = tls.Join(home, "shop")
            do! tls.Run(home, "kv put color red") |> succeeds
            do! waitForOutput "red" (fun () -> tls.Run(shop, "kv get color"))

            let next name = Path.Combine(fleet.Path "next", name)
            do! regatta $"""certs create --dir {next ""} --nodes 127.0.0.1 --site home --clients root""" |> succeeds
            File.AppendAllText(tls.File "both.crt", File.ReadAllText(next "ca.crt"))

            let withNewCertificate (node: Node) (line: string) =
                node.Run $"""{line} --cacert {tls.File "both.crt"} --cert {next "root.crt"} --key {next "root.key"}"""

            // Without the join CA's key, the leader site cannot hand out the new CA. The join CA stays, so shop's certificate stays valid.
            File.Move(tls.File "join-ca.key", tls.File "away")
            File.AppendAllText(tls.File "ca.crt", File.ReadAllText(next "ca.crt"))
            do! waitForOutput "shop: a node lacks a CA of the leader site" (fun () -> tls.Run(home, "status"))

            for file in [ "127.0.0.1.crt"; "127.0.0.1.key"; "ca.crt" ] do
                File.Copy(next file, tls.File file, overwrite = true)

            let isCutOff outcome = Regex.IsMatch(outcome.Output, "table 'default' is interrupted: .* not signed by a trusted CA")
            do! eventually "shop is cut off" isCutOff (fun () -> tls.Run(shop, "status --all"))
            File.Move(tls.File "away", tls.File "join-ca.key")
            do! withNewCertificate home "kv put color green" |> succeeds
            do! waitForOutput "site invite NAME --add" (fun () -> withNewCertificate home "status")
            let! token = withNewCertificate home "site invite shop --add" |> output
            do! expectStaleUntilItJoins tls shop token withNewCertificate
            let! refused = tls.Run(shop, "kv get color --timeout 2s")
            Expect.notEqual refused.Code 0 "the exit code with a certificate of the old CA"
        })

let private downDuringReplacement =
    onRealNodes "a joined node that was down while both CAs were replaced is shut out of its site until it has a new token" (fun fleet ->
        task {
            let tls = SecuredFleet fleet
            let! home = tls.Leader [ "--tables.names"; "default" ]
            let! tokens = tls.Invite(home, "eu --nodes 127.0.0.1,127.0.0.1,127.0.0.1")
            let site = tls.Site 3
            let! _ = Task.WhenAll [ for node, token in Seq.zip site (tokens.Split '\n') -> node.Start [ "--join"; token ] ]
            let stranded, others = site.Head, site.Tail
            do! tls.Run(home, "kv put color red") |> succeeds
            do! waitForOutput "red" (fun () -> tls.Run(stranded, "kv get color"))
            do! stranded.Stop()

            let next name = Path.Combine(fleet.Path "next", name)
            let install files = files |> List.iter (fun file -> File.Copy(next file, tls.File file, overwrite = true))
            do! regatta $"""certs create --dir {next ""} --nodes 127.0.0.1 --site home --clients root --join-ca""" |> succeeds
            let newCas = File.ReadAllText(next "ca.crt") + File.ReadAllText(next "join-ca.crt")
            File.WriteAllText(next "both.crt", newCas)
            File.AppendAllText(tls.File "both.crt", newCas)

            let withNewCas (node: Node) (line: string) =
                node.Run $"""{line} --cacert {next "both.crt"} --cert {next "root.crt"} --key {next "root.key"}"""

            // The three steps of docs/how-to/emergencies/leaked-key.md.
            File.AppendAllText(tls.File "ca.crt", File.ReadAllText(next "ca.crt"))
            install [ "join-ca.key" ]
            File.WriteAllText(tls.File "join-ca.crt", File.ReadAllText(next "join-ca.crt") + File.ReadAllText(tls.File "join-ca.crt"))

            for node in others do
                do! waitForOutput "red" (fun () -> withNewCas node "kv get color --timeout 1s")

            install [ "127.0.0.1.crt"; "127.0.0.1.key" ]
            do! waitForOutput "red" (fun () -> withNewCas home "kv get color --timeout 1s")
            install [ "ca.crt"; "join-ca.crt" ]

            for node in others do
                let trusted () = File.ReadAllText((joinedFiles node).Authorities) + File.ReadAllText((joinedFiles node).JoinAuthorities)
                let hasOnlyNewCas () = Regex.Count(trusted (), "BEGIN CERTIFICATE") = 2
                do! until "the node trusts only the new CAs" (hasOnlyNewCas >> Task.FromResult)

            do! withNewCas home "kv put color green" |> succeeds
            do! waitForOutput "green" (fun () -> withNewCas others.Head "kv get color")
            stranded.Launch()
            do! waitForOutput "not signed by a trusted CA" (fun () -> tls.Run(stranded, "status --all"))
            let! token = withNewCas home "site invite eu --add --nodes 127.0.0.1" |> output
            do! expectStaleUntilItJoins tls stranded token withNewCas
        })

let tests =
    testList "certificate authorities" (comparison :: List.map Tier.medium [ expiry; rotation; missedReplacement; downDuringReplacement ])
