/// The YAML file of `regatta release init`.
module Regatta.Cli.Tests.PlanFileTests

open System.IO
open Expecto
open Regatta.Cli.Commands.Releases
open Regatta.Cli.Running
open Regatta.Protocol.V1Ext
open Regatta.Testing.Nodes

let private read (yaml: string) =
    use scratch = new TempDirectory()
    File.WriteAllText(scratch.PathOf "limits.json", "{}")
    File.WriteAllText(scratch.PathOf "plan.yaml", yaml)

    try
        Ok(ReleasePlanParser.Read(scratch.PathOf "plan.yaml"))
    with :? CommandException as e when e.ExitCode = ExitCode.Usage ->
        Error($"{e.Message} | {e.Hint}".Replace(scratch.Path + "/", ""))

let private everyField =
    testCase "every field is read with its line, and schemas are relative to the plan" (fun () ->
        let yaml =
            """rings:
  - { name: canary, sites: [lab], bake: 9m60s, deadline: 1h }
  - { name: europe, sites: ["eu-*"], bake: 2d, approve: true }
  - { name: world }
checks:
  - { prometheus: "http://p", query: up, min: 0, max: 1.5, allowed-failures: 2 }
  - http: http://h/$ring
thresholds: { min-sites: 90%, min-readers: 0, max-rejections: 2, max-lost-watchers: 0% }
guards: { max-growth: 150%, max-deleted: 10%, schemas: { "a/": limits.json }, lenient-json: true }
hotfix-keys: ["a/"]
webhook: http://w
second-person: true"""

        let expected =
            """{ "rings": [ { "name": "canary", "sites": ["lab"], "bakeMs": 600000, "deadlineMs": 3600000, "line": 2 },
                            { "name": "europe", "sites": ["eu-*"], "bakeMs": 172800000, "approve": true, "line": 3 },
                            { "name": "world", "line": 4 } ],
                 "checks": [ { "prometheus": "http://p", "query": "up", "min": 0, "max": 1.5, "allowedFailures": 2, "line": 6 },
                             { "http": "http://h/$ring", "line": 7 } ],
                 "thresholds": { "minSitesPercent": 90, "minReaders": 0, "maxRejections": 2, "maxLostWatchersPercent": 0, "line": 8 },
                 "guards": { "maxGrowthPercent": 150, "maxDeletedPercent": 10, "lenientJson": true, "line": 9,
                             "schemas": [ { "prefix": "YS8=", "schema": "{}", "line": 9 } ] },
                 "webhook": { "url": "http://w", "line": 11 }, "hotfixKeys": ["YS8="], "secondPerson": true }"""

        Expect.equal (read yaml) (Ok(ReleasePlan.Parser.ParseJson expected)) "the plan")

let private mistakes =
    testCase "a mistake is refused with the file, the line and what to do" (fun () ->
        for yaml, expected in
            [ "ring:\n  - name: a", "1: unknown field ring in the plan; did you mean rings? | the valid fields are rings, checks"
              "rings:\n  - name: a\n    aprove: true", "3: unknown field aprove in a ring; did you mean approve?"
              "rings:\n  - name: a\n    name: b", "3: invalid YAML: Duplicate key name; remove one"
              "rings: [canary]", "1: a ring must be a map | the valid fields are name"
              "rings: [{ bake: 1m }]", "1: a ring has no name"
              "rings: [{ name: a, sites: lab }]", "1: sites must be a list | for example, `sites: [lab]`"
              "rings: [{ name: a, bake: 10 }]", "1: bake must be a duration"
              "rings: [{ name: a, bake: NaNs }]", "1: bake must be a duration"
              "rings: [{ name: a, approve: maybe }]", "1: approve must be true or false"
              "rings: [a\nchecks: b", "1: invalid YAML"
              "checks: [{ http: a, prometheus: b }]", "1: a check needs either http or prometheus"
              "checks: [{ prometheus: a, max: 1% }]", "1: max must be a number"
              "thresholds: { min-sites: 0.9 }", "1: min-sites must be a whole percentage"
              "thresholds: { max-rejections: -1 }", "1: max-rejections must be a whole number"
              "thresholds: { min-readers: 50% }", "1: min-readers must be a whole number"
              "rings: [{ name: a, deadline: never }]", "1: deadline must be a duration"
              "second-person: bob", "1: second-person must be true or false"
              "guards:\n  max-growth:", "2: max-growth must be a whole percentage"
              "guards:\n  schemas:\n    a/: gone.json", "3: gone.json cannot be read: it does not exist" ] do
            Expect.stringStarts (Expect.wantError (read yaml) yaml) $"plan.yaml, line {expected}" yaml)

let tests = testList "plan file" [ everyField; mistakes ]
