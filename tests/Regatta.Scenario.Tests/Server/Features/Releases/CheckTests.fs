/// The bounds of Prometheus checks, and the failures that a check allows.
module Regatta.Scenario.Tests.Releases.CheckTests

open System
open System.IO
open System.Text
open System.Threading
open Expecto
open Regatta.Protocol.Peer
open Regatta.Protocol.V1Ext
open Regatta.Server.Features.Releases.Guards
open Regatta.Server.Features.Releases.Judging
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let private pass, fail, unknown = ReleaseVerdict.Pass, ReleaseVerdict.Fail, ReleaseVerdict.Unknown

let private prometheusCheck (query: string) = ReleaseCheck(Prometheus = "http://p", Query = query, Max = 0.01)

/// Release 1 is in the ring `canary`.
let private decisionWith (checks: ReleaseCheck list) =
    let decision = Decision(Table = "default", Plan = twoRings (), Release = 1L, Ring = "canary")
    decision.Plan.Checks.AddRange checks
    decision.Rings.Add(RingTarget(Name = "canary", Release = 1L))
    decision

let private problem (check: ReleaseCheck) = string (ReleasePlanValidator.Validate("default", (decisionWith [ check ]).Plan))

let private bounds =
    testCase "a check is refused if its bounds are missing, reversed or not finite" (fun () ->
        for check, expected in
            [ ReleaseCheck(Prometheus = "http://p", Query = "up"), "needs min or max"
              ReleaseCheck(prometheusCheck "up", Min = 1.0), "min is above max"
              ReleaseCheck(prometheusCheck "up", Min = nan), "finite"
              ReleaseCheck(prometheusCheck "up", Max = infinity), "finite"
              ReleaseCheck(Http = "http://h", Min = 0.0), "an HTTP check takes no query, min or max" ] do
            Expect.stringContains (problem check) expected (string check))

let private comparisons =
    testCase "a query is refused if its values come from a comparison" (fun () ->
        for query in
            [ "max(vector(0)/vector(0)) < bool 0.01"
              "vector(0) < 0.01"
              "((a>=1)) # comment"
              "a{b=\")\\\"#\"} != 0"
              "a == 0 and b"
              "(a < 1) or vector(0)"
              "a and b OR (c <= 1)"
              "job:and:ratio < 1" ] do
            Expect.stringContains (problem (prometheusCheck query)) "the query is a comparison" query

        for query in
            [ "a{b!=\"<\", c='>', d=`==`}"
              "{job!=\"a\"}"
              "a # < 1"
              "a / (b > 0)"
              "(a > 0) / b"
              "count by (ring) (up == 0) or vector(0)"
              "a and on (pod) b > 10"
              "a unless (b < 10)"
              "a))" ] do
            Expect.equal (problem (prometheusCheck query)) "" query)

let private answers =
    testCase "each series is compared with the bounds, and NaN, no data and partial results are unknown" (fun () ->
        let body = sprintf """{%s"data":{"resultType":"%s","result":%s}}"""

        let vector (extra: string) (values: string list) =
            let series = values |> List.mapi (sprintf """{"metric":{"pod":"p%d"},"value":[1,"%s"]}""")
            body extra "vector" ("[" + String.concat "," series + "]")

        for text, verdict, detail, works in
            [ vector "" [ "0"; "1e-02" ], pass, "is within bounds for 2 series", true
              vector "" [ "0"; "NaN"; "0.9"; "1" ], fail, "returned 0.9, above max 0.01, for {pod=\"p2\"} and 1 more", true
              vector "" [ "-Inf" ], fail, "below min 0", true
              vector "" [ "+Inf" ], fail, "above max", true
              vector "" [ "0"; "NaN" ], unknown, "returned NaN for {pod=\"p1\"}", true
              vector "" [], unknown, "no data", true
              vector "\"warnings\":[\"a store is down\"]," [ "0" ], unknown, "a store is down", true
              vector "\"warnings\":[\"PromQL info: not a counter\"]," [ "0" ], pass, "within bounds", true
              vector "\"isPartial\":true," [ "-1" ], unknown, "partial", true
              vector "\"isPartial\":false,\"warnings\":null," [ "0" ], pass, "within bounds", true
              body "" "vector" """[{"metric":{},"histogram":[]}]""", unknown, "a histogram", false
              body "" "scalar" "[]", unknown, "without a query result", false
              body "" "matrix" "[]", unknown, "a matrix", false
              "<html>", unknown, "without a query result", false ] do
            let answer = ExternalCheckResult.FromPrometheus(ReleaseCheck(Min = 0.0, Max = 0.01), 200, Encoding.UTF8.GetBytes text)
            Expect.equal (answer.Verdict, isNull answer.Remedy) (verdict, works) text
            Expect.stringContains answer.Detail detail text)

let private streaks =
    testCase "allowed failures prove nothing, count for each check, ring and release, and end only with a pass" (fun () ->
        let decision = decisionWith [ for allowed in [ 2u; 1u; 0u ] -> ReleaseCheck(AllowedFailures = allowed) ]
        let streaks, now = CheckFailureStreaks(), TimeSpan.FromSeconds 1.0
        let tolerated = pass, ReleaseVerdictRules.NotObserved

        let count (check: int) (ring: string) (verdict: ReleaseVerdict) =
            let counted = streaks.RecordResult(decision, check, Evidence(Ring = ring, Verdict = verdict), now)
            counted.Evidence.Verdict, counted.ObservedAt

        Expect.equal
            (List.map (count 0 "canary") [ fail; pass; fail; fail; unknown; fail ])
            [ tolerated; (pass, now); tolerated; tolerated; (unknown, now); (fail, now) ]
            "one check"

        Expect.equal (count 0 "world" fail) tolerated "another ring"
        Expect.equal (count 1 "canary" fail) tolerated "another check"
        Expect.equal (count 2 "canary" fail) (fail, now) "the default"
        decision.Release <- 2L
        Expect.equal (count 0 "canary" fail) tolerated "another release")

let private realPrometheus =
    onRealNodes "with a real Prometheus, NaN is unknown, 0 passes, and one bad instance aborts after the allowed failures" (fun fleet ->
        task {
            Machine.needsCommand "the checks" "prometheus"
            File.WriteAllText(fleet.Path "prometheus.yml", "")
            use! prometheus = Prometheus.Start(fleet.Path "prometheus.yml", fleet.Path "prometheus")
            let check (query: string) = ReleaseCheck(prometheusCheck query, Prometheus = prometheus.Address)
            use client = new Net.Http.HttpClient(Regatta.Security.Connections.HttpHandlers.Create null)
            let checks = ExternalCheckRunner(client, TimeProvider.System)
            let decision = decisionWith (List.map check [ "max(vector(0)/vector(0))"; "missing"; "vector(0)"; "0.01"; "1/0" ])
            let! results = checks.RunAsync(decision, CheckFailureStreaks(), TimeSpan.Zero, CancellationToken.None)
            Expect.equal [ for result in results -> result.Evidence.Verdict ] [ unknown; unknown; pass; pass; fail ] $"%A{results}"

            let! node = fleet.Leader(named "lab" @ [ "--releases.allowed-hosts"; "127.0.0.1" ])
            let oneBad = check """vector(0) or label_replace(vector(0.9), "instance", "$ring-2", "", "")"""
            let plan = (decisionWith [ ReleaseCheck(oneBad, AllowedFailures = 3u) ]).Plan
            plan.Rings[0].BakeMs <- 1UL
            do! node.Init plan
            do! node.Release("a", "1")
            do! node |> EvidenceTests.expectAborted "0.9, above max 0.01, for {instance=\"canary-2\"} (failure 4 in a row, 3 allowed)"
        })

let tests = testList "checks" [ bounds; comparisons; answers; streaks; Tier.medium realPrometheus ]
