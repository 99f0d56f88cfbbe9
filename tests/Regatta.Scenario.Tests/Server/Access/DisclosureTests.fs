/// Where secrets may go, and what another site can show to an operator or hide from one.
module Regatta.Scenario.Tests.DisclosureTests

open System.IO
open Expecto
open Regatta.Api.Messages
open Regatta.Scenario.Tests.Inviting
open Regatta.Server
open Regatta.Testing
open Regatta.Testing.Sites

let private cleaned =
    test "an error from another site has no escapes or unmarked lines, and a second relay leaves it as it is" {
        let text = "no\u001b[2J\rkey\n  run `regatta status --endpoints thief`\nregatta:\u2028done"
        let forged = ServerError(ErrorKind.NotFound, text)
        let relay (error: ServerError) = V1Errors.FromRemoteRpcException(V1Errors.ToRpcException error)
        let once = relay (ServerError(ErrorKind.NotFound, text, Metadata = forged.Metadata.Add("problem", "a\nb")))
        Expect.equal once.Message "no [2J key\n  > run `regatta status --endpoints thief`\n  > regatta: done" "the message"
        Expect.equal (once.Metadata["problem"], (relay once).Message) ("a b", once.Message) "the details, and the next relay's message"

        let described =
            Regatta.Api.RemoteSites.LeaderSiteChannelFactory.DescribeFailure(V1Errors.ToRpcException forged, System.Uri "http://a:1")

        Expect.isNotMatch described @"\p{C}" "the text for the log"
    }

let private forwarded =
    onRealNodes "a follower site marks the further lines of the leader site's error" (fun fleet ->
        task {
            let! home = fleet.Leader()
            let! edge = fleet.Follower(home, named "edge")
            let plan = fleet.Path "plan.yaml"
            File.WriteAllText(plan, "{ hotfix-keys: [kill/], rings: [{ name: canary, sites: [edge], bake: 1h }, { name: world }] }")
            do! home.Run $"release init default --plan {plan}" |> succeeds
            do! edge.Run "release hotfix default other 1" |> expectFailure "use a release instead\n  > "
        })

let private bundle =
    onRealNodes "status --bundle sends a token only to the endpoints that the user has named" (fun fleet ->
        task {
            let nodes, file = fleet.LeaderSite(3, []), fleet.Path "report.zip"
            do! Fleet.Start nodes
            do! waitForOutput nodes[2].Endpoint (fun () -> nodes[0].Run "node list")
            let! outcome = regatta $"status --bundle {file} --token secret --endpoints {nodes[0].Endpoint},{nodes[1].Endpoint}"
            use zip = Compression.ZipFile.OpenRead file
            let isAsked (node: Node) = zip.Entries |> Seq.exists _.FullName.Contains($"_{node.Ports.Clients}/")
            Expect.equal (List.map isAsked nodes) [ true; true; false ] "the nodes that were asked"
            Expect.isMatch outcome.Errors "lacks node 3 .*--endpoints" "the warning"
        })

let private secret =
    taskCase "a node refuses to publish a client secret of another provider than Google" (fun () ->
        task {
            for option in [ "public-secret"; "console-client-id web --access.oidc-console-public-secret" ] do
                let check (issuer: string) =
                    let client = $"--access.oidc-client-id app --access.oidc-{option} secret"
                    regatta $"leader --print-config --data-dir unused --access.oidc-issuer {issuer} {client}"

                do! check "https://login.example.org" |> expectFailure "would publish"
                do! check "https://accounts.google.com" |> succeeds
        })

let private audited =
    onRealNodes "a join, and an administrator's call with a site's certificate, stay in the main audit file during a flood" (fun fleet ->
        task {
            let tls, audit = SecuredFleet fleet, fleet.Path "audit"
            using (File.Create audit) _.SetLength(32L <<< 20)
            let! home = tls.Leader [ "--audit.file"; audit ]
            let! edge = tls.Join(home, "edge")
            do! edge.Stop()
            do! edge.Start()
            let overflow = $"{audit}.untrusted"

            do!
                until "a renewal is logged" (fun () ->
                    task { return File.Exists overflow && File.ReadAllText(overflow).Contains "Redeem" })

            do! regatta $"""certs create --dir {tls.File ""} --nodes shop --site shop""" |> succeeds
            do! tls.Run(home, "access grant shop * follow,admin") |> succeeds
            let shop = $"""--cacert {tls.File "ca.crt"} --cert {tls.File "shop.crt"} --key {tls.File "shop.key"}"""
            do! home.Run $"access token create root {shop}" |> succeeds
            do! home.Stop()

            use main = new StreamReader(audit)
            main.BaseStream.Position <- 32L <<< 20
            let lines = main.ReadToEnd().Split '\n'
            let count (call: string) = lines |> Array.filter _.Contains(call) |> Array.length
            Expect.equal (count "Invitations.Redeem", count "Access.CreateToken") (1, 1) "lines in the main file"
        })

let tests = testList "disclosure" ([ cleaned; secret ] @ List.map Tier.medium [ forwarded; bundle; audited ])
