/// What a hostile plan or value cannot do to a node.
module Regatta.Scenario.Tests.Releases.UntrustedPlanTests

open System.Net
open System.Threading
open Expecto
open Regatta.Protocol.V1Ext
open Regatta.Security.Connections
open Regatta.Server.Features.Releases.Guards
open Regatta.Server.Features.Releases.Judging
open Regatta.Server.Features.Releases.Records
open Regatta.Testing
open Regatta.Testing.Sites

let private mismatches (schema: string) (values: string list) =
    let changes = [| for index, value in List.indexed values -> ValueChange(Key = bytes $"kill/{index}", After = bytes value) |]

    SchemaGuard(ChildProcessSchemaEvaluator(32L <<< 20))
        .FindMismatchesAsync(PlanRuleTests.withSchema schema, changes, CancellationToken.None)
    |> ReleaseGuardChecks.TruncateListAsync

let private zeros (count: int) = "[" + String.replicate count "0," + "0]"
let private quoted (count: int) = "\"" + String.replicate count "a" + "\""

let private costly =
    let blamesValue = "checking 'kill/1' against the schema for 'kill/' takes too long or needs too much memory"
    let nestedGroups = "{\"pattern\": \"" + String.replicate 200_000 "(" + String.replicate 200_000 ")" + "\"}"

    [ "a result for each of a million elements", """{"items": true}""", zeros 1_000_000, blamesValue
      "a pattern that remembers each character", """{"pattern": "^(((((a)|b))))*$"}""", quoted 1_000_000, blamesValue
      "a pattern too large to compile", nestedGroups, "1", "checking the schema for 'kill/' takes too long" ]
    |> List.map (fun (name, schema, value, expected) ->
        testTask $"{name} ends only the child process, and is a violation" {
            let! actual = mismatches schema [ "1"; value; "1" ]
            Expect.isNonEmpty actual "violations"
            Expect.stringContains (Array.head actual) expected "the violation"
        })

let private many =
    testTask "the child process answers more values than fit in its pipes, in order" {
        let values = List.replicate 90_000 "1" @ [ """{"ä\n\r": 1}""" ] @ List.replicate 9_000 "oops"
        let! actual = mismatches """{"additionalProperties": false}""" values
        Expect.stringStarts (Array.item 0 actual) "'kill/90000' does not match the schema for 'kill/': at /ä" "the first violation"
        Expect.stringStarts (Array.item 1 actual) "'kill/90001' does not match the schema for 'kill/': it is not valid JSON" "the second"
    }

let private onNode =
    onRealNodes "a node checks plans, drafts and hotfixes against schemas, and calls only allowed hosts" (fun fleet ->
        task {
            let! node = fleet.Leader(named "lab" @ [ "--releases.allowed-hosts"; "localhost" ])

            let calling (url: string) =
                let plan = PlanRuleTests.withSchema """{"multipleOf": 0.01}"""
                plan.Checks.Add(ReleaseCheck(Http = url + "/healthz"))
                node.Init plan

            do! expectRefused "line 9: the schema for 'kill/' is not valid" (node.Init(PlanRuleTests.withSchema "1"))
            do! expectRefused "is not in the node's releases.allowed-hosts" (calling node.Rest)
            do! calling (node.Rest.Replace("127.0.0.1", "localhost"))
            do! node.Draft("kill/a", "1e9999999")
            do! expectRefused "an exponent beyond 999" (node.StartRelease())
            do! expectRefused "does not match the schema" (node.Hotfix("kill/a", "0.001"))
        })

let private hosts =
    [ for address in [ "203.0.113.1"; "172.32.0.1"; "2001:db8::1"; "64:ff9b::203.0.113.1" ] do
          [], "hooks.example", address, true

      for address in "10.0.0.1 127.0.0.1 0.0.0.0 100.64.0.1 172.31.0.1 192.168.0.1 ::1 :: fd00::1 64:ff9b::10.0.0.1".Split ' ' do
          [], "rebound.example", address, false

      [], "rebound.example", "::ffff:10.0.0.1", false
      [ "*" ], "prometheus", "10.0.0.1", true
      [ "*" ], "127.0.0.1", "127.0.0.1", true
      [ "*" ], "169.254.169.254", "169.254.169.254", false
      [ "*" ], "rebound.example", "::ffff:169.254.169.254", false
      [ "*" ], "rebound.example", "fe80::1", false
      [ "a.example" ], "A.example", "10.0.0.1", true
      [ "a.example" ], "a.example", "169.254.169.254", false
      [ "a.example" ], "b.a.example", "10.0.0.1", false
      [ "*.example" ], "b.a.example", "10.0.0.1", true
      [ "*.example" ], "badexample", "10.0.0.1", false
      [ "10.0.0.0/8" ], "any", "10.1.2.3", true
      [ "10.0.0.0/8" ], "any", "11.1.2.3", false
      [ "169.254.1.1" ], "any", "169.254.1.1", true ]
    |> List.map (fun (entries: string list, host: string, address: string, isAllowed) ->
        testCase $"""the list {entries} {if isAllowed then "allows" else "refuses"} {host} at {address}""" (fun () ->
            let connect () = OutboundHostFilter("list", entries).ThrowIfRefused(host, IPAddress.Parse address)
            if isAllowed then connect () else Expect.throwsT<ConnectException> connect "the connection"))

let private proxied =
    testCase "a proxy is asked only for allowed names and addresses" (fun () ->
        let allowed (entries: string list) =
            [ "a.example"; "b.example"; "10.0.0.1"; "169.254.169.254"; "[fe80::1]" ]
            |> List.filter (OutboundHostFilter("list", entries).AllowsThroughProxy)

        Expect.equal (allowed []) [ "a.example"; "b.example" ] "without a list"
        Expect.equal (allowed [ "*" ]) [ "a.example"; "b.example"; "10.0.0.1" ] "with every host"
        Expect.equal (allowed [ "a.example"; "10.0.0.0/8" ]) [ "a.example"; "10.0.0.1" ] "with a list")

let private planCalling (urls: string list) =
    let plan = twoRings ()
    plan.Checks.AddRange [ for url in urls -> ReleaseCheck(Http = url) ]
    plan

/// As a version without the limit has stored it.
let private earlierDecision (urls: string list) = Regatta.Protocol.Peer.Decision(Table = "default", Plan = planCalling urls)

let private keptHosts =
    testCase "a new plan keeps only the exempt hosts that all its predecessors called" (fun () ->
        let decision = earlierDecision [ "http://$ring.shop/health"; "http://prometheus:9090" ]
        let exempt () = [ "canary.shop"; "prometheus"; "vault" ] |> List.filter (fun host -> PlanUrls.IsExempt(decision, host))
        PlanUrls.ReplacePlan(decision, "default", planCalling [ "http://$ring.shop/ready"; "http://vault" ])
        Expect.equal (exempt ()) [ "canary.shop" ] "after the first change"
        PlanUrls.ReplacePlan(decision, "default", planCalling [ "http://canary.shop"; "http://vault"; "http://prometheus:9090" ])
        Expect.equal (exempt ()) [ "canary.shop" ] "after the second")

let private withoutList =
    onRealNodes "without a list, a new plan cannot call an internal host, even after an existing plan has connected to it" (fun fleet ->
        task {
            let! node = fleet.Leader(named "lab")
            let urls = [ node.Rest + "/healthz" ]
            do! expectRefused "add the host to releases.allowed-hosts" (node.Init(planCalling urls))

            use handler = new PlanHttpHandler(OutboundHostFilter("list", []), (fun filter -> HttpHandlers.Create(null, filter)))
            use client = new Http.HttpClient(handler)
            let checks, existing = ExternalCheckRunner(client, System.TimeProvider.System), earlierDecision urls
            do! checks.ThrowIfUnusableAsync(existing, CancellationToken.None)
            let fresh = Regatta.Protocol.Peer.Decision()
            PlanUrls.ReplacePlan(fresh, "other", planCalling urls)

            try
                do! checks.ThrowIfUnusableAsync(fresh, CancellationToken.None)
                failtest "the new plan has reached the host"
            with :? Regatta.Server.ServerException as e ->
                Expect.stringContains e.Message "its address is internal" "the refusal"
        })

let tests =
    testList "untrusted plans" (keptHosts :: withoutList :: proxied :: hosts @ List.map Tier.medium (onNode :: many :: costly))
