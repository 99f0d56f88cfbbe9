/// What strangers, impostors and stolen nodes cannot do with join tokens and the certificates that they yield.
module Regatta.Scenario.Tests.JoinAttackTests

open System
open System.IO
open System.Threading
open Expecto
open Grpc.Core
open Regatta.Scenario.Tests.Inviting
open Regatta.Protocol
open Regatta.Security
open Regatta.Testing
open Regatta.Testing.Sites

/// Writes a node's certificate from one of the fleet's CAs.
let issue (tls: SecuredFleet) (authority: string) (site: string) =
    use issuer = CertificateAuthority.Load(tls.File $"{authority}.crt", tls.File $"{authority}.key")
    let struct (certificate, key) = issuer.Issue("node", [| "127.0.0.1" |], DateTimeOffset.UtcNow, TimeSpan.FromDays 1., site)
    let file = tls.File $"{authority}-{site}.pem"
    File.WriteAllText(file, certificate + key)
    CertificateFiles(Certificate = file, Key = file, Authorities = tls.File "ca.crt")

let private strangers =
    onRealNodes
        "even without access rules, a stranger can only redeem tokens, and the join CA yields no client and no other site"
        (fun fleet ->
            task {
                let tls = SecuredFleet fleet
                // A careless operator trusts the join CA for clients.
                let! nodes = tls.Bootstrap(1, [ "--api.ca-filename"; tls.File "both.crt" ])
                let home = nodes.Head
                use stranger = connect home.Ports.Replication tls.AnonymousFiles
                let raw = Marshallers.Create<byte array>(id, id)

                for service in
                    [ yield! Replication.ReplicationReflection.Descriptor.Services
                      V1.KV.Descriptor
                      V1.Tables.Descriptor
                      V1Ext.Etcd.Descriptor
                      V1Ext.Releases.Descriptor ] do
                    for method in service.Methods do
                        let called = Method<byte array, byte array>(MethodType.ServerStreaming, service.FullName, method.Name, raw, raw)
                        use call = stranger.Current.Invoker.AsyncServerStreamingCall(called, null, withTestTimeout (), [||])
                        let! status = fullStatusOf (call.ResponseStream.MoveNext CancellationToken.None)
                        Expect.stringContains status.Detail "need a certificate" method.FullName

                let large = Replication.RedeemRequest(Secret = String('x', 20_000))
                let invitations = Replication.Invitations.InvitationsClient stranger.Current.Invoker
                let! refusal = fullStatusOf (invitations.RedeemAsync(large, withTestTimeout ()).ResponseAsync)
                Expect.stringContains refusal.Detail "need a certificate" "a large request to redeem a token"

                do! tls.AllowEverything home
                let! edge = tls.Join(home, "edge")

                for node in [ home; edge ] do
                    use client = connect node.Ports.Clients (joinedFiles edge)
                    let request = V1.RangeRequest(Table = bytes "default", Key = bytes "any")

                    let! status =
                        fullStatusOf (V1.KV.KVClient(client.Current.Invoker).RangeAsync(request, withTestTimeout ()).ResponseAsync)

                    Expect.notEqual status.StatusCode StatusCode.OK "a joined node as a client"

                do! fleet.WaitForLog "was issued for a join token"
                let! forged = listTables home (issue tls "join-ca" "home")
                Expect.notEqual forged.StatusCode StatusCode.OK "a certificate that a thief of the join CA's key has made"
                do! fleet.WaitForLog "from the join CA, but was not issued to a node that joined"
            })

let private reuse =
    onRealNodes "a used token yields no certificate for another key, or for its own key once that is revoked" (fun fleet ->
        task {
            let tls = SecuredFleet fleet
            let! home = tls.Leader []
            let! token = tls.Invite(home, "edge")
            let certificateFiles = issue tls "ca" "any"

            let redeem description keyFile expected =
                task {
                    let! status = tls.Redeem(home, token, ?keyFile = keyFile)
                    Expect.equal status.StatusCode expected description
                }

            do! redeem "the first use" (Some certificateFiles.Key) StatusCode.OK
            do! redeem "a use with another key" None StatusCode.PermissionDenied
            do! redeem "a renewal" (Some certificateFiles.Key) StatusCode.OK
            do! tls.Run(home, $"access revoke --certificate {certificateFiles.Certificate} *") |> succeeds
            do! redeem "a renewal of the revoked key" (Some certificateFiles.Key) StatusCode.PermissionDenied
        })

let private impostor =
    onRealNodes "a node does not send its token to a joined site that has taken the leader site's address" (fun fleet ->
        task {
            let tls = SecuredFleet fleet
            let! home = tls.Leader []
            let! hostile = tls.Join(home, "hostile")
            do! tls.Run(hostile, "kv put a 1") |> expectFailure "lacks the right 'forward'"
            do! tls.Run(home, "site invite root") |> expectFailure "is taken"
            let! token = tls.Invite(home, "edge")
            home.Link.ForwardTo(Some hostile.Ports.Replication)
            let edge = tls.Site(1).Head
            edge.Launch [ "--join"; token ]
            do! fleet.WaitForLog "the certificate of 'hostile' is not signed by a trusted CA"
            home.Reconnect()
            do! edge.WaitForReady()
        })

let private forgetting =
    onRealNodes "site forget revokes tokens and certificates, and inviting the name again revives none of them" (fun fleet ->
        task {
            let tls = SecuredFleet fleet
            let! home = tls.Leader []
            let! edge = tls.Join(home, "edge")
            let! unused = tls.Invite(home, "edge --add")
            let stolen = joinedFiles edge
            let! before = listTables home stolen
            Expect.equal before.StatusCode StatusCode.OK "before"
            do! edge.Stop()
            do! tls.Run(home, "site forget edge --force --yes") |> succeeds
            let! token = tls.Invite(home, "edge")
            do! expectStartFailure fleet "revoked" $"--join {unused}"
            do! edge.Start [ "--join"; token ]
            do! tls.Run(home, "kv put greeting hello") |> succeeds
            do! waitForOutput "hello" (fun () -> tls.Run(edge, "kv get greeting"))

            for oldFiles in [ stolen; issue tls "ca" "edge" ] do
                let! after = listTables home oldFiles
                Expect.stringContains after.Detail "was revoked" oldFiles.Certificate
        })

let private stolenKey =
    onRealNodes "with all rights for all, site forget shuts out a stolen key and token, and the site returns with a new key" (fun fleet ->
        task {
            let tls = SecuredFleet fleet
            let! nodes = tls.Bootstrap(1, [ "--tables.names"; "default" ])
            let home, shop = nodes.Head, tls.Site(1).Head
            do! tls.AllowEverything home
            let! stolenToken = tls.Invite(home, "shop")
            do! shop.Start [ "--join"; stolenToken ]
            let stolen = joinedFiles shop

            let attack (moment: string) (isAdmitted: bool) =
                task {
                    let! renewal = tls.Redeem(home, stolenToken, stolen.Key)
                    Expect.equal (renewal.StatusCode = StatusCode.OK) isAdmitted $"a renewal {moment}: {renewal}"
                    let! call = listTables home stolen
                    Expect.equal (call.StatusCode = StatusCode.OK) isAdmitted $"a call {moment}: {call}"
                }

            do! attack "before" true
            do! shop.Stop()
            do! tls.Run(home, "site forget shop --force --yes") |> succeeds
            let! token = tls.Invite(home, "shop")
            do! shop.Start [ "--join"; token ]
            do! tls.Run(home, "kv put greeting hello") |> succeeds
            do! waitForOutput "hello" (fun () -> tls.Run(shop, "kv get greeting"))
            Expect.notEqual (File.ReadAllText (joinedFiles shop).Key) (File.ReadAllText stolen.Key) "the node's key"
            do! attack "after the site has returned" false
        })

let private restore =
    onRealNodes "a leader site that is restored from a copy refuses a token that was used after the copy" (fun fleet ->
        task {
            let tls = SecuredFleet fleet
            let! home = tls.Leader []
            let! token = tls.Invite(home, "edge")
            do! home.Stop()
            let restore = home.CopyDisk()
            do! home.Start()
            let! first = tls.Redeem(home, token)
            Expect.equal first.StatusCode StatusCode.OK "the first use"
            do! home.Stop()
            restore ()
            do! home.Start()
            do! expectStartFailure fleet "predates a restore" $"--join {token}"
        })

let private promotion =
    onRealNodes "a forced promotion revives no used token, and a revocation that it has missed is repeated" (fun fleet ->
        task {
            let tls = SecuredFleet fleet
            let! home = tls.Leader []
            let! edge = tls.Join(home, "edge")
            let! token = tls.Invite(home, "late")
            do! edge.Stop()
            let! standby = fleet.Follower(home, tls.Options)
            do! waitForOutput "group:late" (fun () -> tls.Run(standby, "access list"))
            do! standby.Stop()

            let! first = tls.Redeem(home, token)
            Expect.equal first.StatusCode StatusCode.OK "the first use"
            do! tls.Run(home, "site forget edge --force --yes") |> succeeds
            // The rule for the name exists again, so only the key tells the stolen node apart.
            let! _ = tls.Invite(home, "edge")
            do! home.Stop()
            standby.Launch()
            do! waitForOutput "group:late" (fun () -> tls.Run(standby, "access list"))
            do! tls.Run(standby, "site promote --force --yes") |> succeeds
            let! second = tls.Redeem(standby, token)
            Expect.stringContains second.Detail "predates a restore or forced promotion" "the second use"
            let! missed = listTables standby (joinedFiles edge)
            Expect.equal missed.StatusCode StatusCode.OK "the new leader site accepts the joined nodes that it knows"
            home.Launch()

            do!
                until "the revocation is repeated" (fun () ->
                    task {
                        let! status = listTables standby (joinedFiles edge)
                        return status.StatusCode = StatusCode.PermissionDenied && status.Detail.Contains "was revoked"
                    })
        })

let all =
    testList "attacks on join tokens" (List.map Tier.medium [ strangers; reuse; impostor; forgetting; stolenKey; restore; promotion ])
