/// How reports of sites age, and which verdict follows from them.
module Regatta.Server.Tests.DiagnosisTests

open System
open Expecto
open Regatta.Protocol.Replication
open Regatta.Protocol.V1
open Regatta.Protocol.V1Ext
open Regatta.Server.Health.Checks
open Regatta.Server.Health.Reports

let private bytes (text: string) = Google.Protobuf.ByteString.CopyFromUtf8 text

type private Kind = HealthFinding.Types.Kind
type private Verdict = HealthResponse.Types.Verdict
type private State = Following.Types.State

type private Clock() =
    inherit TimeProvider()
    member val Milliseconds = 0L with get, set
    override _.TimestampFrequency = 1000L
    override clock.GetTimestamp() = clock.Milliseconds

let private table state staleness = FollowedTable(Name = "a", Following = Following(State = state, StalenessMs = staleness))

let private site leads age (kinds: Kind list) =
    let report = SiteReport(Id = bytes "0123456789abcdef", Endpoint = "host:1", Leads = leads, AgeMs = age, StalenessMs = 228UL)
    report.Findings.AddRange [ for kind in kinds -> HealthFinding(Kind = kind) ]
    report

let private delta (report: SiteReport) =
    let delta = ReportDelta()
    delta.Reports.Add report
    delta

let private singleReport (reports: HealthReportCache) = Seq.exactlyOne (reports.CopyAll().Values)

let private relayed =
    testCase "the figures of a dead site grow with time, however often nodes pass its report on" (fun () ->
        let clock = Clock()
        let nodes = [| HealthReportCache clock; HealthReportCache clock |]
        let report = SiteReport(site false 0UL [], BackupAgeMs = 5UL)
        report.Stalest.Add(table State.CatchingUp 100UL)
        nodes[0].AddFetched(delta report, nodes[0].Uptime)

        for turn in 1..100 do
            let requester = nodes[turn % 2]
            let requestedAt, answer = requester.Uptime, singleReport nodes[1 - turn % 2]
            clock.Milliseconds <- clock.Milliseconds + 600L
            requester.AddFetched(delta answer, requestedAt)

        for aged in Array.map singleReport nodes do
            let figures = [ aged.AgeMs; aged.StalenessMs; aged.BackupAgeMs; aged.Stalest[0].Following.StalenessMs ]
            Expect.equal figures [ 60_000UL; 60_228UL; 60_005UL; 60_100UL ] "a minute later")

let private delayed =
    testCase "a report's time in transit counts, or the call's timeout if it is dated by another clock" (fun () ->
        let clock = Clock()
        let nodes = [ HealthReportCache clock; HealthReportCache clock ]
        let batch = ReportBatch(Delta = ReportDelta(), NotBefore = nodes[0].GetUptimeReading())
        batch.Delta.Reports.Add(site false 0UL [])
        clock.Milliseconds <- 700L

        for node in nodes do
            node.AddPushed(batch, TimeSpan.FromSeconds 2., null) |> ignore

        Expect.equal [ for node in nodes -> (singleReport node).StalenessMs ] [ 928UL; 2228UL ] "staleness")

let private verdicts =
    let leader, follower, dead = site true 0UL [], site false 0UL [], site false 11_000UL [ Kind.Backup ]
    let cutOff = site false 0UL [ Kind.LeaderSiteUnreachable ]

    [ "all sites report", leader, [ follower ], 60., Verdict.Healthy, []
      "a site is silent", leader, [ dead ], 60., Verdict.Unhealthy, [ Kind.SiteSilent ]
      "a site has never reported", leader, [ SiteReport() ], 60., Verdict.Unhealthy, [ Kind.SiteSilent ]
      "the node has just started", leader, [ SiteReport() ], 1., Verdict.Unknown, [ Kind.NoReport ]
      "a follower site knows no leader site", follower, [], 60., Verdict.Unknown, [ Kind.Unchecked ]
      "the leader site is silent", follower, [ site true 11_000UL []; dead ], 60., Verdict.Unhealthy, [ Kind.SiteSilent; Kind.NoReport ]
      "the leader site has just died", cutOff, [ leader ], 60., Verdict.Unhealthy, [ Kind.LeaderSiteUnreachable; Kind.NoReport ]
      "the majority is lost", site true 0UL [ Kind.NoMajority ], [ dead ], 60., Verdict.Unhealthy, [ Kind.NoMajority; Kind.NoReport ] ]
    |> List.map (fun (situation, localReport, others, uptime, verdict, kinds) ->
        testCase $"the verdict is {verdict} when {situation}" (fun () ->
            let health = HealthDiagnosis.Evaluate(localReport, others, [||], false, TimeSpan.FromSeconds uptime, Nullable())
            let actual = health.Sites |> Seq.collect _.Findings |> Seq.map _.Kind |> List.ofSeq
            Expect.equal (health.Verdict, actual) (verdict, kinds) "verdict and findings"))

let private replication =
    [ "are catching up but fresh", table State.CatchingUp 300UL, SiteReport(StalenessMs = 300UL), []
      "are stale", table State.Following 6000UL, SiteReport(StalenessMs = 6000UL), [ Kind.Lagging ]
      "are stale on one node", table State.Following 300UL, SiteReport(StalenessMs = 6000UL), [ Kind.Lagging ]
      "have an unknown staleness", table State.Following 0UL, SiteReport(), [ Kind.Unchecked ]
      "are fenced", table State.Fenced 0UL, SiteReport(), [ Kind.Diverged ] ]
    |> List.map (fun (situation, followedTable, report, kinds) ->
        testCase $"900 tables that {situation} give the findings {kinds}" (fun () ->
            let actual =
                ReplicationHealthCheck(List.replicate 900 followedTable, TimeSpan.Zero).GetFindings(SiteReport(report, Tables = 900u))

            Expect.equal [ for finding in actual -> finding.Kind ] kinds "findings"))

let tests = testList "health diagnosis" ([ relayed; delayed ] @ verdicts @ replication)
