/// Three outages of 2025, replayed with real application processes at four sites in three rings. No person moves or aborts a release.
module Regatta.Scenario.Tests.Releases.OutageTests

open System
open System.Diagnostics
open System.IO
open System.Threading.Tasks
open Expecto
open Regatta.Protocol.V1Ext
open Regatta.Scenario.Tests.Releases.EvidenceTests
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let private policy (owner: string) (rules: string) = sprintf """{"owner":"%s","rules":"%s"}""" owner rules
let private first = policy "ops" (String('f', 200))
let private good = policy "ops" (String('g', 200))
let private doubled = policy "ops" (String('d', 200 + good.Length))
let private blank = policy "" "limit"
let private dangling = policy "ops" "gone"

/// A process that prints each policy that it reads on a line of its own.
type private Reader(file: string, arguments: string list) =
    let printed = new OutputBuffer()

    let running =
        new Process(StartInfo = ProcessStartInfo(file, arguments, RedirectStandardOutput = true, RedirectStandardError = true))

    do
        running.OutputDataReceived.Add(fun line -> printed.Write $"{line.Data}\n")
        running.ErrorDataReceived.Add(fun line -> printed.Write $"{line.Data}\n")
        running.Start() |> ignore
        running.BeginOutputReadLine()
        running.BeginErrorReadLine()

    member _.HasExited = running.HasExited

    member _.SeenValues =
        [ for line in printed.ToString().Split '\n' do
              if line.StartsWith "{\"owner\"" then line ]

    member reader.WaitForValue(value: string) : Task =
        until $"{file} has read {value}" (fun () ->
            if running.HasExited then failtest $"{file} has exited: {printed}"
            Task.FromResult(List.tryLast reader.SeenValues = Some value))

    interface IDisposable with
        member _.Dispose() =
            running.Kill(entireProcessTree = true)
            running.WaitForExit()
            running.Dispose()

/// The three applications of a site. Each has one weakness.
type private Applications(node: Node, ring: string, directory: string, revision: int64) =
    let metrics = Ports.Take()

    // etcdctl exits when its command fails.
    let etcdctl =
        let watch = $"--endpoints 127.0.0.1:{node.Ports.Etcd} --dial-timeout 60s watch --rev {revision} policy -- sh -c"
        new Reader("etcdctl", [ yield! watch.Split ' '; """case $ETCD_WATCH_VALUE in *'\"\"'*) exit 1; esac""" ])

    let sync =
        let load = $"p=$(cat {directory}/policy); echo \"$p\"; test ${{#p}} -lt {doubled.Length}"
        new Reader(Build.regatta, [ "sync"; directory; "--endpoints"; $"127.0.0.1:{node.Ports.Clients}"; "--exec"; load ])

    let edge =
        let script = Path.Combine(Build.repository, "tests/Regatta.Scenario.Tests/Server/Features/Releases/edge.py")
        new Reader("python3", [ script; $"http://127.0.0.1:{node.Ports.Rest}/v1/kv/default/policy"; string metrics.Base ])

    member _.Etcdctl = etcdctl
    member _.Sync = sync
    member _.Readers = [ etcdctl; sync; edge ]
    member _.Target = sprintf "{ targets: ['127.0.0.1:%d'], labels: { ring: %s } }" metrics.Base ring

    interface IDisposable with
        member _.Dispose() =
            for owned in ([ etcdctl; sync; edge; metrics ]: IDisposable list) do
                owned.Dispose()

let private waitForAllReaders (value: string) (sites: Applications list) =
    Task.WhenAll [| for reader in List.collect (fun (site: Applications) -> site.Readers) sites -> reader.WaitForValue value |]

let private monitor (fleet: Fleet) (sites: Applications list) =
    let targets = sites |> List.map _.Target |> String.concat ", "
    let file = fleet.Path "prometheus.yml"
    File.WriteAllText(file, sprintf "scrape_configs: [{ job_name: edge, scrape_interval: 1s, static_configs: [%s] }]" targets)
    Prometheus.Start(file, fleet.Path "prometheus")

let private noCrashes = """sum(worker_crashes_total{ring="$ring"})"""

let private plan (prometheus: Prometheus) (query: string) (bakeMs: uint64) =
    let plan = planOf [ "canary", [ "lab" ]; "europe", [ "eu-*" ]; "world", [] ]
    plan.Rings |> Seq.iter (fun ring -> ring.BakeMs <- bakeMs)
    plan.Checks.Add(ReleaseCheck(Prometheus = prometheus.Address, Query = query, Max = 0.0))
    plan.Guards <- ReleaseGuards(MaxGrowthPercent = 50u)
    plan

let private goodRelease (leader: Node) =
    task {
        do! leader.Release("policy", good)
        do! untilStatus leader "the release has ended" (fun status -> status.Release = 0L)
        let! status = leader.Status()

        let passed =
            [ for entry in status.Log do
                  if entry.Kind = ReleaseEvent.Types.Kind.Passed then entry.Ring ]

        Expect.equal passed [ "canary"; "europe"; "world" ] (string (Seq.last status.Log))
    }

/// Cloudflare, 18 November: a file of twice the size.
let private twiceTheSize (leader: Node) (canary: Applications) =
    task {
        do! expectRefused "guard" (leader.Release("policy", doubled))
        let! _ = leader.Releases.StartAsync(StartReleaseRequest(Table = "default", OverrideGuards = true), withTestTimeout ())
        do! leader |> expectAborted "the --exec command exited with code 1"
        do! waitForAllReaders good [ canary ]
    }

/// Google Cloud, 12 June: a policy with a blank field crashes its readers at once.
let private blankField (leader: Node) (canary: Applications) =
    task {
        do! leader.Release("policy", blank)
        do! leader |> expectAborted "were lost"
        Expect.isTrue canary.Etcdctl.HasExited "etcdctl has crashed"
        do! canary.Sync.WaitForValue good
    }

/// Azure Front Door, 29 October: readers look healthy, and crash late in the bake time (after 7 of 10 seconds).
let private lateCrash (leader: Node) (canary: Applications) =
    task {
        do! leader.Release("policy", dangling)
        do! leader |> expectAborted "worker_crashes_total"
        do! canary.Sync.WaitForValue good
    }

let private outages =
    onRealNodes "a good release reaches all rings; a doubled value, a blank field and a late crash stop in the first" (fun fleet ->
        task {
            List.iter (Machine.needsCommand "the outages") [ "etcdctl"; "prometheus"; "python3" ]
            let! leader = fleet.Leader(named "us" @ [ "--releases.allowed-hosts"; "127.0.0.1" ])
            let! revision = leader.Put("policy", first)
            let! followers = Task.WhenAll [| for name in [ "lab"; "eu-west"; "eu-north" ] -> fleet.Follower(leader, named name) |]
            use lab = new Applications(followers[0], "canary", fleet.Path "lab", revision)
            use west = new Applications(followers[1], "europe", fleet.Path "west", revision)
            use north = new Applications(followers[2], "europe", fleet.Path "north", revision)
            use us = new Applications(leader, "world", fleet.Path "us", revision)
            let sites = [ lab; west; north; us ]
            use! prometheus = monitor fleet sites
            do! waitForAllReaders first sites

            do! expectRefused "correct the query" (leader.Init(plan prometheus "sum(" 100UL))
            do! leader.Init(plan prometheus noCrashes 100UL)
            do! goodRelease leader
            do! waitForAllReaders good sites

            do! leader.Init(plan prometheus noCrashes 10_000UL)
            do! twiceTheSize leader lab
            do! blankField leader lab
            do! lateCrash leader lab
            Expect.equal (List.distinct lab.Sync.SeenValues) [ first; good; doubled; blank; dangling ] "what the canary has read"

            for site in sites.Tail do
                for reader in site.Readers do
                    Expect.equal (reader.SeenValues, reader.HasExited) ([ first; good ], false) "a reader of a later ring"
        })

let tests = testList "outages" [ Tier.medium outages ]
