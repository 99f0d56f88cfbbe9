/// Adding a site with a join token.
module Regatta.Scenario.Tests.JoinTests

open System
open System.IO
open System.Security.Cryptography.X509Certificates
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Scenario.Tests.Inviting
open Regatta.Server.Membership.Joining
open Regatta.Testing
open Regatta.Testing.Sites

let private twoCommands =
    onRealNodes "a token gives a site its name, rights and tables, also after a lost answer, and is never logged or stored" (fun fleet ->
        task {
            let tls = SecuredFleet fleet
            let! home = tls.Leader [ "--audit.file"; tls.File "audit"; "--log-level"; "DEBUG"; "--tables.names"; "us" ]
            let! token = tls.Invite(home, "eu-7 --tables default,eu-* --forward")
            File.WriteAllText(tls.File "token", token + "\n")
            let edge = tls.Site(1).Head
            do! edge.Start [ "--join-file"; tls.File "token"; "--log-level"; "DEBUG" ]
            do! tls.Run(edge, "kv put greeting hello") |> succeeds
            do! tls.Run(edge, "kv get any --table us") |> expectFailure "eu-7"
            do! edge.Stop()

            // What a crash before the answer leaves: only the key.
            for file in Directory.GetFiles(Path.Combine(edge.Data, "join"), "*", SearchOption.AllDirectories) do
                if not (file.EndsWith "node.key") then File.Delete file

            do! edge.Start [ "--join"; token ]
            let! config = tls.Run(edge, "node config") |> output
            Expect.stringContains config "eu-7" "the site's name"
            do! expectStartFailure fleet "already been used" $"--join {token}"
            do! home.Stop()
            File.Delete(tls.File "token")

            for options in [ []; [ "--join"; token ]; [ "--join-file"; tls.File "token" ] ] do
                do! edge.Stop()
                edge.Launch options
                do! waitForOutput "hello" (fun () -> tls.Run(edge, "kv get greeting"))

            do! fleet.WaitForLog "this node belongs to the site eu-7"
            let audit = File.ReadAllText(tls.File "audit")
            Expect.isMatch audit "root.*Access.Invite.*OK.*eu-7" "the invitation"
            Expect.isMatch audit "Invitations.Redeem.*OK.*eu-7" "the first use"
            Expect.isMatch audit "Invitations.Redeem.*PermissionDenied.*eu-7" "the second use"
            let stored = [ for file in Directory.GetFiles(home.Data, "*", SearchOption.AllDirectories) -> File.ReadAllText file ]

            for text in [ audit; config; fleet.Log; edge.Log ] @ stored do
                Expect.isFalse (text.Contains token || text.Contains(JoinTokenText.Parse(token).Secret)) "the token is shown or stored"
        })

let private refusals =
    onRealNodes "without TLS a token works once, and mistyped, expired and replaced tokens and taken names are refused" (fun fleet ->
        task {
            let! home = fleet.Leader [ "--site-name"; "home" ]
            let! expired = home.Run "site invite late --ttl 1ms" |> output
            let! replaced = home.Run "site invite edge" |> output
            let! token = home.Run "site invite edge" |> output

            for index in 0 .. token.Length - 1 do
                for wrong in [ token.Remove index; token.Remove(index, 1).Insert(index, (if token[index] = 'A' then "w" else "A")) ] do
                    Expect.throwsT<JoinException> (fun () -> JoinTokenText.Parse wrong |> ignore) $"a mistake at character {index}"

            do! expectStartFailure fleet "mistyped" $"--join {token.Remove 40}"
            do! expectStartFailure fleet "revoked, replaced" $"--join {replaced}"
            do! expectStartFailure fleet "expired at" $"--join {expired}"
            do! expectStartFailure fleet "is for the site 'edge'" $"--join {token} --site-name other"
            let edge = fleet.Site("follower", 1, []).Head
            do! edge.Start [ "--join"; token ]
            let! revision = home.Put("a", "1")
            do! edge.WaitForRevision revision
            do! expectStartFailure fleet "already been used" $"--join {token}"
            do! home.Run "site invite edge" |> expectFailure "has already joined"
            do! home.Run "site invite home" |> expectFailure "is taken"
            do! home.Run "site invite other --add" |> expectFailure "has not been invited"
            do! edge.Run "site invite other" |> expectFailure "only the leader site"

            do! edge.Stop()
            do! regatta $"follower --data-dir {edge.Data} --join {expired}" |> expectFailure "belongs to another site"
            do! regatta $"follower --data-dir {edge.Data} --join {replaced}" |> expectFailure "revoked, replaced"
            do! edge.Start()
        })

let private race =
    onRealNodes "one of nine keys wins a token at three nodes, and a token outlives the node that created it" (fun fleet ->
        task {
            let tls = SecuredFleet fleet
            let! home = tls.Bootstrap(3, [])
            do! tls.AllowEverything home.Head
            let! token = tls.Invite(home.Head, "contested")
            let! statuses = Task.WhenAll [ for node in home @ home @ home -> tls.Redeem(node, token) ]
            let counts = statuses |> Seq.countBy _.StatusCode |> Map
            Expect.equal counts (Map [ StatusCode.OK, 1; StatusCode.PermissionDenied, 8 ]) "the answers"

            let! token = tls.Invite(home.Head, "edge")
            do! home.Head.Stop()
            do! tls.Site(1).Head.Start [ "--join"; token ]
        })

let private threeNodes =
    onRealNodes "a site of three nodes joins, refuses a node of another site, and replaces a lost disk" (fun fleet ->
        task {
            let tls = SecuredFleet fleet
            let! home = tls.Leader []
            do! tls.Run(home, "kv put greeting hello") |> succeeds
            let! tokens = tls.Invite(home, "eu --nodes 127.0.0.1,127.0.0.1,127.0.0.1")
            let site = tls.Site 3
            let! _ = Task.WhenAll [ for node, token in Seq.zip site (tokens.Split '\n') -> node.Start [ "--join"; token ] ]
            let third = site[2]

            let replace (invitation: string) =
                task {
                    do! third.Stop()
                    Directory.Delete(third.Data, true)
                    let! token = tls.Invite(home, invitation)
                    third.Launch [ "--join"; token ]
                }

            do! replace "intruder --nodes 127.0.0.1"
            do! fleet.WaitForLog "the certificate of 'intruder' is for another site"
            do! replace "eu --add --nodes 127.0.0.1"
            do! third.WaitForReady()
            do! waitForOutput "hello" (fun () -> tls.Run(third, "kv get greeting"))
        })

let private renewal =
    onRealNodes "a node renews its certificate while it runs, and at its start if the certificate has expired" (fun fleet ->
        task {
            let tls = SecuredFleet fleet
            let! home = tls.Leader [ "--tls.join-lifetime"; "8s" ]
            let! edge = tls.Join(home, "edge")

            let expiry () =
                use certificate = X509CertificateLoader.LoadCertificateFromFile (joinedFiles edge).Certificate
                certificate.NotAfter.ToUniversalTime()

            let first = expiry ()
            do! until "the certificate is renewed" (fun () -> Task.FromResult(expiry () > first))
            do! edge.Stop()
            do! tls.Run(home, "kv put greeting hello") |> succeeds
            do! until "the certificate has expired" (fun () -> Task.FromResult(expiry () < DateTime.UtcNow))
            do! edge.Start()
            do! waitForOutput "hello" (fun () -> tls.Run(edge, "kv get greeting"))
        })

let private expiredAtPromotion =
    onRealNodes
        "a node starts if its certificate has expired around a promotion, and keeps none that a wrong clock has issued"
        (fun fleet ->
            task {
                let tls, short = SecuredFleet fleet, [ "--tls.join-lifetime"; "8s" ]
                let! home = tls.Leader short
                let! standby = fleet.Follower(home, named "standby" @ tls.Options @ short)
                do! waitForOutput "standby" (fun () -> tls.Run(home, "site list"))
                let! edge = tls.Join(home, "edge")
                let files = nonNull (Regatta.Server.Membership.Joining.JoinCredentialFiles.Find edge.Data)
                let isExpired (valid: Regatta.Server.Membership.Joining.ValidityPeriod) = valid.NotAfter < DateTimeOffset.UtcNow
                do! until "the node knows both sites" (fun () -> Task.FromResult(files.RenewalAddresses.Length = 2))
                do! edge.Stop()
                do! home.Stop()
                do! tls.Run(standby, "site promote --force --yes") |> succeeds
                do! standby.Stop()
                // gRPC takes deadlines from the real clock, so they would all have passed at a node whose clock is ahead.
                standby.ClockSkew <- TimeSpan.FromMinutes -30.
                standby.Launch()
                do! until "the certificate has expired" (fun () -> Task.FromResult(isExpired (files.ReadValidity())))
                edge.Launch()
                do! fleet.WaitForLog "check the clocks"
                do! standby.Stop()
                standby.ClockSkew <- TimeSpan.Zero
                standby.Launch()
                do! edge.WaitForReady()
            })

let private relay =
    onRealNodes "a joined site follows a joined relay" (fun fleet ->
        task {
            let tls = SecuredFleet fleet
            let! home = tls.Leader []
            let! relay = tls.Join(home, "hub")
            let! token = tls.Invite(home, $"edge --upstream {relay.ReplicationAddress}")
            let edge = tls.Site(1).Head
            do! edge.Start [ "--join"; token ]
            do! edge.Stop()
            do! tls.Run(home, "kv put greeting hello") |> succeeds
            do! waitForOutput "hello" (fun () -> tls.Run(relay, "kv get greeting"))
            do! home.Stop()
            edge.Launch()
            do! waitForOutput "hello" (fun () -> tls.Run(edge, "kv get greeting"))
        })

let all =
    testList "join tokens" (refusals :: List.map Tier.medium [ twoCommands; race; threeNodes; renewal; expiredAtPromotion; relay ])
