/// Reports on their way up a tree, and the partners in gossip. Without nodes, in virtual time.
module Regatta.Server.Tests.ReportDeltaTests

open System
open System.Collections.Generic
open System.Collections.Immutable
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Protocol.Replication
open Regatta.Protocol.V1Ext
open Regatta.Replication
open Regatta.Server.Health.Reports
open Regatta.Server.Promotions.Gossip
open Regatta.Server.Tests.SampleReports

type private Kind = HealthFinding.Types.Kind

type private Clock() =
    inherit TimeProvider()
    member val Milliseconds = 0L with get, set
    override _.TimestampFrequency = 1000L
    override clock.GetTimestamp() = clock.Milliseconds
    member clock.Advance(milliseconds: int) = clock.Milliseconds <- clock.Milliseconds + int64 milliseconds

/// `transit` runs while the batch travels, and again while the receipt does.
let private sender (clock: Clock) (localReports: HealthReportCache) (upstream: unit -> HealthReportCache) (transit: ReportBatch -> unit) =
    let send (batch: ReportBatch) =
        transit batch
        let receiver = upstream ()
        let receipt = ReportReceipt(Answered = receiver.GetUptimeReading())
        receipt.UnknownSites.AddRange(receiver.AddPushed(batch, HealthReportSender.SendTimeout, null))
        transit batch
        Task.FromResult receipt

    HealthReportSender(localReports, (fun batch _ -> send batch), clock)

let private flush (sender: HealthReportSender) =
    try
        sender.SendAsync(CancellationToken.None).GetAwaiter().GetResult() |> ignore
    with :? IOException ->
        ()

let private merged =
    testCase "a relay passes on 1,500 idle sites in one call, with less than 40 bytes each" (fun () ->
        let clock = Clock()
        let relay, leader, batches = HealthReportCache clock, HealthReportCache clock, HashSet<ReportBatch>()
        let up = sender clock relay (fun () -> leader) (batches.Add >> ignore)

        let edges =
            [ for n in 1..1500 -> healthyReport $"edge-{n}", sender clock (HealthReportCache clock) (fun () -> relay) ignore ]

        for round in 1UL .. 3UL do
            clock.Advance 2000
            batches.Clear()

            for report, edge in edges do
                edge.AddLocal(SiteReport(report, StalenessMs = 300UL + round), relay.Uptime)
                flush edge

            flush up

        Expect.isLessThan ((Seq.exactlyOne batches).CalculateSize()) (1500 * 40) "bytes"
        Expect.equal (leader.CopyAll().Values |> Seq.countBy _.StalenessMs |> List.ofSeq) [ 303UL, 1500 ] "the latest figures")

let private faults =
    testCase "delays, lost messages, restarts and changes of upstream never make a report look younger or mix two up" (fun () ->
        let clock, random = Clock(), Random 55
        let leader, isFaulty = ref (HealthReportCache clock), ref true

        let transit _ =
            clock.Advance(random.Next 400)
            if isFaulty.Value && random.Next 8 = 0 then raise (IOException())

        let relay () =
            let localReports = HealthReportCache clock
            localReports, sender clock localReports (fun () -> leader.Value) transit

        let relays, chosen, localReports, report = [| relay (); relay () |], ref 0, HealthReportCache clock, healthyReport "edge"
        let edge = sender clock localReports (fun () -> fst relays[chosen.Value]) transit
        let createdReports = ResizeArray()

        for round in 0..2000 do
            isFaulty.Value <- round < 1995
            clock.Advance 2000

            match if isFaulty.Value then random.Next 20 else -1 with
            | 0 -> leader.Value <- HealthReportCache clock
            | 1 -> relays[random.Next 2] <- relay ()
            | 2 -> chosen.Value <- 1 - chosen.Value
            | _ -> ()

            // The lag numbers the reports, and every fifth one has other content.
            createdReports.Add clock.Milliseconds
            edge.AddLocal(SiteReport(report, BehindBytes = uint64 round, Tables = uint32 (round / 5)), localReports.Uptime)
            List.iter flush [ edge; snd relays[0]; snd relays[1] ]

            for storedReport in leader.Value.CopyAll().Values do
                Expect.isGreaterThanOrEqual
                    (int64 storedReport.AgeMs)
                    (clock.Milliseconds - createdReports[int storedReport.BehindBytes])
                    "the age"

                Expect.equal
                    (storedReport.StalenessMs, uint64 storedReport.Tables)
                    (300UL + storedReport.AgeMs, storedReport.BehindBytes / 5UL)
                    "the content"

        Expect.equal (Seq.exactlyOne (leader.Value.CopyAll().Values)).BehindBytes 2000UL "the last report has arrived")

let private flooded =
    [ "one name", (fun _ -> "thief"), 0, 1_000
      "many names", (fun n -> $"thief-{n}"), 0, 9_999
      "the default name", (fun _ -> Regatta.Server.Options.ServerOptions.DefaultClusterName), 0, 9_999
      "large reports", (fun (n: int) -> $"thief-{n}"), 255 <<< 10, 95 ]
    |> List.map (fun (description, name, size, maxCount) ->
        testCase $"a flood with {description} is bounded, displaces no site that reports, and makes room once it is silent" (fun () ->
            let clock, padding = Clock(), RelayConsent(Signer = String('x', size))
            let latest, honest = HealthReportCache(clock, 64L <<< 20), healthyReport "honest"
            let madeUp n = SiteReport(healthyReport (name n), Consent = padding)

            let add (report: SiteReport) =
                let delta = ReportDelta()
                delta.Reports.Add report
                latest.AddFetched(delta, latest.Uptime)

            let has (report: SiteReport) = not (latest.IsSilent(CommandProtoMapper.Id report.Id))
            add honest
            clock.Advance 1000
            List.iter (madeUp >> add) [ 1 .. maxCount + 50 ]
            Expect.equal (Seq.length latest.AllReports, has honest) (maxCount + 1, true) "reports, and whether the honest one is kept"
            clock.Advance 20_000
            let late = madeUp 0
            add late
            Expect.isTrue (has late) "a new site is seen"))

let private blame =
    let leader = SiteReport(healthyReport "leader", Leads = true)
    let relay = SiteReport(healthyReport "relay", Upstream = leader.Id)
    let edge = SiteReport(healthyReport "edge", Upstream = relay.Id)
    let silent (site: SiteReport) = SiteReport(site, AgeMs = 11_000UL)

    [ "a silent relay, but not its sites", leader, [ silent relay; silent edge ], false, [ Kind.SiteSilent; Kind.NoReport ]
      "its silent upstream, but not the leader site", edge, [ silent leader; silent relay ], true, [ Kind.NoReport; Kind.SiteSilent ]
      "a leader site that its relay does not hear", edge, [ silent leader; relay ], true, [ Kind.SiteSilent ]
      "no site whose report it could not fetch", relay, [ leader; silent (healthyReport "other") ], true, [ Kind.NoReport ]
      "an incomplete list", relay, [ leader ], true, [ Kind.Unchecked ] ]
    |> List.map (fun (subject, localReport, others, isPartial, kinds) ->
        testCase $"a site's status blames {subject}" (fun () ->
            let health = HealthDiagnosis.Evaluate(localReport, others, [||], isPartial, TimeSpan.FromMinutes 1., Nullable())
            Expect.equal (health.Sites |> Seq.collect _.Findings |> Seq.map _.Kind |> List.ofSeq) kinds "findings"))

let private partners =
    testCase "gossip among 3,000 nodes has few partners, among them the upstream and the site that may be promoted" (fun () ->
        let nodes (name: string) count = [ for n in 1..count -> Uri $"http://{name}-{n}" ]
        let upstream, standby = nodes "relay" 1, nodes "standby" 3
        let all = GossipPartners(upstream, nodes "peer" 4, nodes "near" 9, standby, nodes "edge" 3000)

        for chosen, maxCount, needed in
            [ all.PickRoutine(), 2, upstream; all.PickUrgent(), 16, upstream @ standby; all.PickForLeaderSiteCheck(), 32, standby ] do
            Expect.isLessThanOrEqual chosen.Length maxCount "partners"
            Expect.containsAll chosen needed "partners")

let tests = testList "report deltas" ([ merged; faults; partners ] @ flooded @ blame)
