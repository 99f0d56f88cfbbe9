/// A wrong clock does not cut the nodes of a site apart.
module Regatta.Scenario.Tests.WrongClockTests

open System
open System.IO
open System.Security.Cryptography.X509Certificates
open System.Threading.Tasks
open Expecto
open Regatta.Scenario.Tests.Inviting
open Regatta.Security
open Regatta.Testing
open Regatta.Testing.Sites

// TLS reads the machine's clock, so these tests move the dates of the certificates instead.
let private restart (direction: string) (years: int) =
    onRealNodes $"the nodes of a site restart and commit a write while their clocks are years {direction}" (fun fleet ->
        task {
            let issued, day = fleet.Certificates "certificates", TimeSpan.FromDays 1.
            issued.CreateAuthority "ca"
            issued.Issue("ca", "api", [ "127.0.0.1" ])
            let api, nodePem, ca = issued.Files(Some "api", "ca"), fleet.Path "node.pem", fleet.Path "ca.pem"

            let options =
                [ "--tls.cert"; nodePem; "--tls.key"; nodePem; "--tls.ca"; ca; "--tls.client-auth=false" ]
                @ [ "--api.cert-filename"; api.Certificate; "--api.key-filename"; api.Key ]

            let site = fleet.LeaderSite(3, options)

            for date in [ DateTimeOffset.UtcNow; DateTimeOffset.UtcNow.AddYears(-years) ] do
                use issuer = CertificateAuthority.Create("peers", date, day)
                let struct (certificate, key) = issuer.Issue("node", [| "127.0.0.1" |], date, day)
                File.WriteAllText(nodePem, certificate + key)
                File.WriteAllText(ca, issuer.Certificate)
                site |> List.iter _.Launch()

                for node in site do
                    do!
                        eventually "a write succeeds" (fun put -> put.Code = 0) (fun () ->
                            node.Run $"kv put a 1 --cacert {api.Authorities}")

                for node in site do
                    do! node.Stop()
        })

let private joined =
    onRealNodes "a joined node starts with a wrong clock, and renews an expired certificate while its peers refuse it" (fun fleet ->
        task {
            let tls = SecuredFleet fleet
            let! home = tls.Leader []
            let! tokens = tls.Invite(home, "eu --nodes 127.0.0.1,127.0.0.1,127.0.0.1")
            let site = tls.Site 3
            let! _ = Task.WhenAll [ for node, token in Seq.zip site (tokens.Split '\n') -> node.Start [ "--join"; token ] ]
            let node = site.Head
            do! node.Stop()
            node.ClockSkew <- TimeSpan.FromDays 3650.
            do! node.Start()
            do! node.Stop()
            node.ClockSkew <- TimeSpan.Zero

            let file = (joinedFiles node).Certificate
            use valid = X509CertificateLoader.LoadCertificateFromFile file
            use issuer = CertificateAuthority.Load(tls.File "join-ca.crt", tls.File "join-ca.key")
            let expired = issuer.IssueJoined("eu", [| "127.0.0.1" |], valid.PublicKey, DateTimeOffset.UtcNow, TimeSpan.FromSeconds -2.)
            Regatta.Storage.Files.MirroredFile.Write(file, Text.Encoding.UTF8.GetBytes expired)
            home.Link.Close()
            node.Launch()
            do! fleet.WaitForLog "the certificate of 'eu' expired on"
            home.Reconnect()
            do! tls.Run(home, "kv put greeting hello") |> succeeds
            do! waitForOutput "hello" (fun () -> tls.Run(node, "kv get greeting"))
        })

let tests = testList "wrong clocks" (List.map Tier.medium [ restart "ahead" 5; restart "back" -5; joined ])
