/// Plans that the server refuses, and sites that have no room for a plan.
module Regatta.Scenario.Tests.Releases.PlanRuleTests

open System.IO
open System.Threading
open Expecto
open Regatta.Cli.Commands.Releases
open Regatta.Protocol.V1Ext
open Regatta.Server.Features.Releases.Guards
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

/// Each ring is on the line with its number.
let private numberedPlan rings =
    let plan = planOf rings
    plan.Rings |> Seq.iteri (fun index ring -> ring.Line <- uint32 index + 1u)
    plan

let private planWith (change: ReleasePlan -> unit) =
    let plan = numberedPlan [ "canary", [ "lab" ]; "world", [] ]
    change plan
    plan

let private sites first second = numberedPlan [ "a", [ first ]; "b", [ second ]; "c", [] ]
let private ringsOf count = numberedPlan [ for n in 1..count -> $"r{n}", (if n < count then [ $"s{n}" ] else []) ]
let private planWithCheck (check: ReleaseCheck) = planWith (fun plan -> plan.Checks.Add(ReleaseCheck(check, Line = 7u)))

/// A plan with a schema for the keys under `kill/`.
let withSchema (schema: string) =
    planWith (fun plan ->
        plan.Guards <- ReleaseGuards()
        plan.Guards.Schemas.Add(ValueSchema(Prefix = bytes "kill/", Schema = schema, Line = 9u)))

/// Evaluates schemas in this process, as the simulator does. UntrustedPlanTests has the child process.
let internal inlineSchemas () = SchemaGuard(Simulation.InlineSchemas())

let private problem (plan: ReleasePlan) =
    match ReleasePlanValidator.Validate("flags", plan) with
    | null -> string (inlineSchemas().ThrowIfInvalidAsync(plan, CancellationToken.None).Exception)
    | error -> string error

let private invalid =
    let references = String.concat "," (List.replicate 257 """{"$ref": "#"}""")

    [ "no plan", Unchecked.defaultof<ReleasePlan>, "the plan is missing"
      "many unknown fields", ReleasePlan.Parser.ParseFrom(Array.create 5000 120uy), "fields that this version does not know"
      "one ring", ringsOf 1, "line 1: a plan needs at least two rings"
      "16 rings", ringsOf 16, "line 16: a plan can have at most 15 rings"
      "a ring without a name", planWith (fun plan -> plan.Rings[1].Name <- ""), "line 2: a ring has no name"
      "a ring named draft", planWith (fun plan -> plan.Rings[0].Name <- "draft"), "line 1: the name 'draft' is reserved"
      "an @ in a ring name", planWith (fun plan -> plan.Rings[0].Name <- "a@b"), "line 1: 'a@b' is not a valid ring name"
      "a long ring name", planWith (fun plan -> plan.Rings[0].Name <- String.replicate 123 "a"), "at most 122 characters"
      "a repeated ring name", planWith (fun plan -> plan.Rings[1].Name <- "canary"), "line 2: two rings are named 'canary'"
      "a ring without sites", planWith (fun plan -> plan.Rings[0].Sites.Clear()), "line 1: ring 'canary' has no sites"
      "sites in the last ring", planWith (fun plan -> plan.Rings[1].Sites.Add "us"), "line 2: the last ring"
      "approval of the first ring", planWith (fun plan -> plan.Rings[0].Approve <- true), "line 1: the first ring cannot wait"
      "an endless bake", planWith (fun plan -> plan.Rings[0].BakeMs <- System.UInt64.MaxValue), "line 1: the bake time"
      "an endless deadline", planWith (fun plan -> plan.Rings[1].DeadlineMs <- System.UInt64.MaxValue), "line 2: the deadline is too late"
      "a deadline within the bake time", planWith (fun plan -> plan.Rings[0].DeadlineMs <- 3_600_000UL), "line 1: the deadline would end"
      "a site in two rings", sites "lab" "lab", "line 2: site 'lab' is in two rings"
      "a site that a later prefix covers", sites "eu-1" "eu-*", "line 2: 'eu-*' overlaps 'eu-1'"
      "overlapping prefixes", sites "eu*" "eu-west*", "line 2: 'eu-west*' overlaps 'eu*'"
      "a * inside a site name", sites "*-west" "us", "line 1: '*-west' is not a valid site"
      "a ring with all sites", sites "*" "us", "line 1: '*' would leave no site"
      "101% of sites", planWith (fun plan -> plan.Thresholds <- ReleaseThresholds(MinSitesPercent = 101u, Line = 5u)), "line 5: min-sites"
      "101% of watchers", planWith (fun plan -> plan.Thresholds <- ReleaseThresholds(MaxLostWatchersPercent = 101u)), "max-lost-watchers"
      "50 rejections", planWith (fun plan -> plan.Thresholds <- ReleaseThresholds(MaxRejections = 50u, Line = 5u)), "line 5: max-rejections"
      "101% of keys", planWith (fun plan -> plan.Guards <- ReleaseGuards(MaxDeletedPercent = 101u, Line = 6u)), "line 6: max-deleted"
      "a check without a URL", planWithCheck (ReleaseCheck()), "line 7: a check has no URL"
      "a URL without a scheme", planWithCheck (ReleaseCheck(Http = "shop:80/health")), "line 7: the check's URL is not valid"
      "Prometheus without a query", planWithCheck (ReleaseCheck(Prometheus = "http://p")), "line 7: a Prometheus check has no query"
      "an HTTP check with a query", planWithCheck (ReleaseCheck(Http = "http://p", Query = "up")), "line 7: an HTTP check takes no query"
      "101 variables", planWithCheck (ReleaseCheck(Http = "http://p/" + String.replicate 101 "$ring")), "line 7: a check can use $ at most"
      "a schema with a huge number", withSchema """{"multipleOf": 1e-9999999}""", "an exponent beyond 999"
      "a schema that is not JSON", withSchema "type: object", "line 9: the schema for 'kill/' is not valid"
      "a schema with an unknown type", withSchema """{"type": "text"}""", "line 9: the schema"
      "a schema with a broken pattern", withSchema """{"pattern": "("}""", "line 9: the schema"
      "a schema of draft 4", withSchema """{"$schema": "http://json-schema.org/draft-04/schema#"}""", "$schema must name"
      "a remote reference", withSchema """{"items": {"$ref": "http://127.0.0.1:1/a.json"}}""", "never fetched"
      "a reference to a meta-schema", withSchema """{"$ref": "http://json-schema.org/draft-07/schema#"}""", "never fetched"
      "a dynamic reference", withSchema """{"$dynamicAnchor": "a", "$dynamicRef": "#a"}""", "$dynamicRef is not supported"
      "too many references", withSchema ("{\"allOf\": [" + references + "]}"), "more than 256 times"
      "a huge schema", withSchema (String.replicate (128 <<< 10) " "), "larger than 128 KiB" ]
    |> List.map (fun (name, plan, expected) ->
        testCase $"refuses {name}" (fun () -> Expect.stringContains (problem plan) expected "the problem"))

let private valid =
    testCase "accepts plans at the limits" (fun () ->
        for plan in
            [ ringsOf 15
              sites "eu" "eu-*"
              planWithCheck (ReleaseCheck(Http = "https://$ring.example:8080/$table?release=$release"))
              planWith (fun plan -> plan.Rings[0].Name <- String.replicate 122 "a")
              planWith (fun plan -> plan.Guards <- ReleaseGuards(MaxGrowthPercent = 400u, MaxDeletedPercent = 100u))
              planWith (fun plan -> plan.Rings[0].DeadlineMs <- 3_600_001UL)
              planWith (fun plan -> plan.Thresholds <- ReleaseThresholds(MaxRejections = 49u, MinReaders = 0u))
              withSchema "true" ] do
            Expect.equal (problem plan) "" "the problem")

let private documented =
    testCase "accepts the plan in docs/reference/release-plan.md" (fun () ->
        use scratch = new TempDirectory()
        let blocks = File.ReadAllText(Path.Combine(Build.repository, "docs/reference/release-plan.md")).Split "```"
        File.WriteAllText(scratch.PathOf "plan.yaml", blocks[1].Substring "yaml".Length)
        File.WriteAllText(scratch.PathOf "limits.schema.json", "{}")
        Expect.isNull (ReleasePlanValidator.Validate("flags", ReleasePlanParser.Read(scratch.PathOf "plan.yaml"))) "the problem")

let private nothingStarted =
    simulated "a refused plan leaves the table as it was" (fun fleet ->
        task {
            let! node = fleet.Leader(named "lab" @ [ "--limits.max-tables"; "4" ])
            do! expectRefused "at least two rings" (node.Init(ringsOf 1))
            do! expectRefused "needs 4 more table(s) for its draft and rings" (node.Init(ringsOf 3))
            do! expectRefused "line 1: ring 'r1' matches no known site; start the site first, or use one of: lab" (node.Init(ringsOf 2))

            do! expectRefused "you must be authenticated to set a release plan" (node.Init(ReleasePlan(twoRings (), SecondPerson = true)))

            let! _ = node.Put("a", "1")
            do! node.Init(twoRings ())
            do! node.Init(planOf [ "renamed", [ "lab" ]; "world", [] ])
            do! node.Stop()
            do! node.Start [ "--tables.enabled=false" ]
            do! expectRefused "tables.enabled" (node.Init(twoRings ()))
        })

let private lowDisk =
    onRealNodes "low disk space stops new releases, but not an abort, a rollback or a hotfix" (fun fleet ->
        task {
            let! node = StepTests.startStaged fleet
            do! node.Release("b", "1")
            do! node.Complete()
            do! node.Release("a", "2")
            do! node.Stop()
            // The reserve ends at a quarter of the mark.
            node.Launch [ "--disk.low-water-bytes"; string (2L * DriveInfo(node.Data).AvailableFreeSpace) ]
            do! node.WaitForContent("default@canary", "a=2 b=1")
            do! node.Hotfix("kill/x", "on")
            do! node.Abort()
            do! StepTests.expectRings node "a=1 b=1 kill/x=on" "a=1 b=1 kill/x=on"
            let! _ = node.Releases.RollbackAsync(RollbackRequest(Table = "default", Now = true), withTestTimeout ())
            do! StepTests.expectRings node "a=1 kill/x=on" "a=1 kill/x=on"
            do! EvidenceTests.untilStatus node "the rollback is complete" (fun status -> status.Release = 0L)
            do! expectRefused "disk space is low" (node.StartRelease())
            do! expectRefused "disk space is low" (node.Init(twoRings ()))
            do! node.Stop()
            do! node.Start()
            do! node.Lift "kill/x"
            do! expectRefused "the draft lost the hotfix of 'kill/x'" (node.StartRelease())
            do! node.Draft("kill/x", "off")
            do! node.ForceStartRelease()
        })

let tests = testList "plan rules" (invalid @ [ valid; documented; Tier.medium nothingStarted; Tier.medium lowDisk ])
