/// What operators see of many sites: docs/how-to/many-sites.md. Most sites here are only their reports, sent to real nodes.
module Regatta.Scenario.Tests.ReportTests

open System.IO
open System.Text.RegularExpressions
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Regatta.Cli.Running
open Regatta.Server.Tests.SampleReports
open Regatta.Protocol.Replication
open Regatta.Protocol.V1Ext
open Regatta.Testing
open Regatta.Testing.Sites

let private batchOf (reports: SiteReport list) =
    let batch = ReportBatch(Delta = ReportDelta())
    batch.Delta.Reports.AddRange reports
    batch

let private push (node: Node) (reports: SiteReport list) : Task =
    task {
        use port = dial node.Ports.Replication None
        return! Metadata.MetadataClient(port.Current.Invoker).SendReportsAsync(batchOf reports, withTestTimeout ())
    }

let private expectOutcome code (patterns: string list) (running: Task<Outcome>) =
    task {
        let! outcome = running
        Expect.equal outcome.Code code (outcome.Output + outcome.Errors)
        Expect.isLessThan (outcome.Output.Split('\n').Length) 45 "lines"

        for pattern in patterns do
            Expect.isMatch (outcome.Output + outcome.Errors) pattern "the output"
    }

/// Ten relays with their sites. relay-3 and its sites are silent, and edge-7-20 is low on disk space.
let private tree (size: int) =
    [ for r in 0..9 do
          let age = if r = 3 then 60_000UL else 0UL
          let relay = SiteReport(healthyReport $"relay-{r}", AgeMs = age)
          relay

          for n in 1 .. size / 10 - 1 do
              let edge = SiteReport(healthyReport $"edge-{r}-{n}", Upstream = relay.Id, AgeMs = age)
              if (r, n) = (7, 20) then edge.Findings.Add(HealthFinding(Kind = HealthFinding.Types.Kind.DiskLow, Message = "low"))
              edge ]

let private manySitesTest (size: int) =
    simulated $"status, site list and metrics of {size} sites fit on a screen, with the causes first" (fun fleet ->
        task {
            let! hub = fleet.Leader(named "hub")
            let sites, below = tree size, size / 10 - 1

            let run line =
                task {
                    do! push hub sites
                    return! hub.Run line
                }

            let worst = $@"\nrelay-3 +relay for {below} +silent(?s:.*)\nrelay-7 .* ok .*\n  edge-7-20 +follower +unhealthy"
            do! run "status" |> expectOutcome ExitCode.Failed [ "^Unhealthy: 2 problems"; worst; $@"more: {below} unknown, \d+ ok" ]
            do! run "status --sites edge-1-*" |> expectOutcome ExitCode.Ok [ $"^Healthy: {below + 1} sites" ]
            do! run "status --sites mars" |> expectOutcome ExitCode.Failed [ "no known site matches 'mars'" ]
            do! run "site list" |> expectOutcome ExitCode.Ok [ worst; @"\nrelay-9 " ]
            do! run "site list edge-7-* --problems" |> expectOutcome ExitCode.Ok [ @"^SITE.*\nrelay-7 .*\n  edge-7-20 .*\n$" ]
            let! long = run "site list --all" |> output
            Expect.equal (long.Split('\n').Length) (size + 2) "lines with --all"
            let! all = run "site list -o simple" |> output
            Expect.equal (all.Split('\n').Length) (size + 1) "programs get all sites"
            Expect.isMatch all @"edge-7-20\t.*\trelay-7\n" "with their upstreams"

            // The hub's own first report says that it is starting.
            let isCounted (metrics: string) = Regex.IsMatch(metrics, @"regatta_sites\{.*state=.unhealthy.*\} 1\b")
            do! eventually "one site is unhealthy" isCounted hub.Metrics
            let! metrics = hub.Metrics()
            Expect.isFalse (metrics.Contains "edge-") "no series names a site"

            let a, b = healthyReport "loop-a", healthyReport "loop-b"
            do! push hub [ SiteReport(a, Upstream = b.Id); SiteReport(b, Upstream = a.Id) ]
            do! hub.Run "site list loop-*" |> expectOutcome ExitCode.Ok [ @"\nloop-b .*\n  loop-a " ]
        })

let private receipts =
    onRealNodes "a receipt does not grow with the fleet" (fun fleet ->
        task {
            let! hub = fleet.Leader(named "hub")
            do! push hub (tree 500)
            use port = dial hub.Ports.Replication None
            let client = Metadata.MetadataClient port.Current.Invoker
            let! receipt = client.SendReportsAsync(batchOf [ healthyReport "new" ], withTestTimeout ())
            Expect.isLessThan (receipt.CalculateSize()) 500 "bytes"
        })

let private waits =
    simulated "--wait-for returns when the sites have the write, and otherwise names those that do not" (fun fleet ->
        task {
            let hub = fleet.Site("leader", 3, named "hub" @ [ "--tables.names"; "default" ])
            do! Task.WhenAll [| for node in hub -> node.Start() :> Task |]
            let! euSite = fleet.Follower(hub[1], named "eu-1")
            let! two = fleet.Follower(hub[2], named "eu-2")
            do! waitForOutput "Healthy: 3 sites" (fun () -> euSite.Run "status")

            for node, value in [ hub[0], "1"; euSite, "2" ] do
                do! node.Run $"kv put a {value} --wait-for eu-* --wait-timeout 90s" |> succeeds
                do! two.Run "kv get a" |> expectOutcome ExitCode.Ok [ $"^{value}" ]

            do! hub[0].Run "kv put a 3 --wait-for eu-1,us-*" |> expectOutcome ExitCode.Failed [ @"no known site matches 'us-\*'" ]
            do! hub[0].Run "kv get a" |> expectOutcome ExitCode.Ok [ "^2" ]
            do! two.Stop()

            do!
                hub[0].Run "kv del a --wait-for hub,eu-2 --wait-timeout 4s"
                |> expectOutcome ExitCode.Applied [ @"was written, but 1 of 2 sites did not confirm it: eu-2 \(" ]
        })

let private relayed =
    simulated "a site behind a relay is registered, listed and waited for, and its rejection aborts a release" (fun fleet ->
        task {
            let! hub = fleet.Leader(named "hub")
            let! relay = fleet.Follower(hub, named "relay")
            // The site cannot reach the leader site.
            let unreachable = [ "--replication.connect-to"; $"{System.Uri(hub.ReplicationAddress).Authority}=127.0.0.1:1" ]
            let! edge = fleet.Follower(relay, named "edge" @ unreachable)
            do! push hub [ healthyReport "far" ]
            do! untilMatches @"(?s)^(?=.*\nfar ).*relay for 1 .*\n  edge \(here\)" (fun () -> edge.Run "site list")
            do! untilMatches @"\n  edge +follower +ok" (fun () -> hub.Run "site list")
            do! hub.Run "kv put a 1 --wait-for edge --wait-timeout 90s" |> succeeds
            do! edge.Run "kv get a" |> expectOutcome ExitCode.Ok [ "^1" ]
            do! waitForOutput "edge" (fun () -> relay.Run "site promote --force --dry-run")

            let plan = Path.Combine(Directory.CreateDirectory(fleet.Path "plan").FullName, "plan.yaml")
            File.WriteAllText(plan, "rings: [ { name: canary, sites: [edge], bake: 1h }, { name: world } ]")
            do! hub.Run $"release init default --plan {plan}" |> succeeds
            do! hub.Run "kv put a 2 --table default@draft --wait-for edge --wait-timeout 90s" |> succeeds
            let! _ = Releases.ReleasesClient(hub.V1).StartAsync(StartReleaseRequest(Table = "default"), withTestTimeout ())
            do! waitForOutput "1 of 1 sites have the release" (fun () -> hub.Run "release status default")
            let read = Regatta.Protocol.V1.RangeRequest(Table = bytes "default", Key = bytes "a")
            let! response = Regatta.Protocol.V1.KV.KVClient(edge.V1).RangeAsync(read, withTestTimeout ())
            let rejection = AcknowledgeRequest(Table = "default", Application = "shop", Rejected = true, Reason = "no")
            rejection.Revision <- int64 response.Header.Revision
            let! _ = Releases.ReleasesClient(edge.V1).AcknowledgeAsync(rejection, withTestTimeout ())
            do! waitForOutput "ring 'canary' failed" (fun () -> hub.Run "release status default")

            do! relay.Stop()
            do! untilMatches @"(?s)\* relay: the site is down.*\* hub: its reports cannot reach" (fun () -> edge.Run "status --all")
        })

let private placed =
    simulated "a site neither gets nor gives hashes and feedback of a table that it may not have, and is not waited for" (fun fleet ->
        task {
            let issued = fleet.Certificates "certificates"
            issued.CreateAuthority "ca"

            for name in [ "hub"; "eu-1" ] do
                issued.Issue("ca", name, [ "127.0.0.1" ])

            let hubFiles = issued.Files(Some "hub", "ca")

            let! hub =
                fleet.Leader(
                    named "hub" @ [ "--tls.cert"; hubFiles.Certificate; "--tls.key"; hubFiles.Key; "--tls.ca"; hubFiles.Authorities ]
                )

            let run (line: string) = hub.Run $"{line} --cacert {hubFiles.Authorities} --cert {hubFiles.Certificate} --key {hubFiles.Key}"

            for line in
                [ "access grant hub * admin,follow,promote"; "access grant eu-1 * follow"; "limit set site-tables eu-* eu-* --yes" ] do
                do! run line |> succeeds

            let reportWithMessage (name: string) (text: string) =
                let report = healthyReport name
                report.Positions.Add(TablePosition(Table = "default", Incarnation = 1UL, ChainHash = bytes text))
                report.Feedback.Add(TableFeedback(Served = ServedRelease(Table = "default"), Denied = Rejection(Reason = text)))
                report

            let exchange (identity: string) (report: SiteReport) =
                task {
                    use port = dial hub.Ports.Replication (Some(issued.Store(Some identity, "ca")))
                    let client = Metadata.MetadataClient port.Current.Invoker
                    let! _ = client.SendReportsAsync(batchOf [ report ], withTestTimeout ())
                    let! listing = client.ListReportsAsync(ReportQuery(), withTestTimeout ())
                    return listing.ToByteString().ToStringUtf8()
                }

            let trusted = SiteReport(reportWithMessage "us-1" "secret", Edition = 1UL)
            let! _ = exchange "hub" trusted
            let! limited = exchange "eu-1" (reportWithMessage "eu-1" "forged")
            let! full = exchange "hub" trusted
            Expect.equal (limited.Contains "us-1", limited.Contains "secret") (true, false) "what the limited site gets"
            Expect.equal (full.Contains "secret", full.Contains "forged") (true, false) "what the leader site keeps"

            for identity, lag in [ "eu-1", 0UL; "hub", 7UL ] do
                use port = dial hub.Ports.Replication (Some(issued.Store(Some identity, "ca")))
                let client, batch = Metadata.MetadataClient port.Current.Invoker, batchOf []
                batch.Delta.Renewals.Add(ReportRenewal(Site = trusted.Id, Edition = 1UL, BehindBytes = 7UL))
                let! _ = client.SendReportsAsync(batch, withTestTimeout ())
                let! listing = client.ListReportsAsync(ReportQuery(), withTestTimeout ())
                let renewed = listing.Delta.Reports |> Seq.find (fun site -> site.Name = "us-1")
                Expect.equal renewed.BehindBytes lag $"the report of us-1 after a renewal by {identity}"

            do!
                run "kv put a 1 --wait-for eu-*"
                |> expectOutcome ExitCode.Failed [ "no site that matches .* is allowed to replicate table 'default'" ]

            do!
                run "kv put a 1 --wait-for * --wait-timeout 4s"
                |> expectOutcome ExitCode.Applied [ "did not wait for 1 site"; "1 of 2 .*: us-1" ]
        })

let tests =
    testList "reports of sites" ([ manySitesTest 500; receipts ] @ List.map Tier.medium [ manySitesTest 1500; waits; relayed; placed ])
