/// Data, nodes and sites of another format version are refused. `tests/run upgrade` also upgrades from a real older build.
module Regatta.Scenario.Tests.UpgradeTests

open System
open System.IO
open System.IO.Hashing
open System.Net.Http
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Grpc.Net.Client
open Regatta.Cli.Running
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let private current = Regatta.Core.FormatVersion.Current
let private others = [ current - 1, "older"; current + 1, "newer" ]
let private hash (content: byte array) = Convert.ToHexStringLower(XxHash128.Hash content)

let private contents (directory: string) =
    [ for path in Array.sort (Directory.GetFileSystemEntries(directory, "*", SearchOption.AllDirectories)) ->
          path, File.GetLastWriteTimeUtc path, (if File.Exists path then hash (File.ReadAllBytes path) else "") ]

let private refuseUntouched (age: string) (directory: string) (commands: string list) =
    task {
        let before = contents directory

        for command in commands do
            let! outcome = (regatta command).WaitAsync patience
            Expect.equal outcome.Code ExitCode.Failed $"{command}: {outcome.Errors}"
            Expect.isMatch outcome.Errors $"has the {age} format version .*regatta export" command
            Expect.equal (contents directory) before $"the files after {command}"
    }

let private openingData (fleet: Fleet) (data: string) =
    let place = fleet.Path "from-disk"

    [ $"leader --data-dir {data}"
      $"follower --data-dir {data} --replication.leader-address http://127.0.0.1:1"
      $"site recover --data-dir {data} --dry-run"
      $"site recover --data-dir {data} --yes"
      $"backup create {place} --data-dir {data}" ]

let private openingBackups (node: Node) (place: string) =
    [ $"backup list {place}"
      $"backup verify {place}"
      $"backup prune {place} --keep 1"
      $"backup create {place} --endpoints 127.0.0.1:{node.Ports.Clients}"
      $"backup restore {place} --replace --yes --endpoints 127.0.0.1:{node.Ports.Clients}" ]

let private directories =
    drill "every command refuses a data directory of another format version, and leaves it untouched" (fun fleet ->
        task {
            for version, age in others do
                let root = fleet.Path age
                let data = Directory.CreateDirectory(Path.Combine(root, "site-0", "node-1")).FullName
                File.WriteAllText(Path.Combine(data, "node.json"), $"{{ \"formatVersion\": {version} }}")
                do! refuseUntouched age root ($"dev --data-dir {root} --sites 2 --base-port 0" :: openingData fleet data)
        })

let private backups =
    drill "every command refuses a backup of another format version, and leaves it untouched" (fun fleet ->
        task {
            let! node = fleet.Leader()

            for version, age in others do
                let place = fleet.Path age
                let manifests = Directory.CreateDirectory(Path.Combine(place, "backups")).FullName
                let manifest = Text.Encoding.UTF8.GetBytes $"{{ \"format\": {version} }}"
                File.WriteAllBytes(Path.Combine(manifests, $"20260101T000000.000Z-{hash manifest}.json"), manifest)
                do! refuseUntouched age place (openingBackups node place)
        })

let private sites =
    drill "a site refuses callers of another format version, and callers without one get only Go Regatta's methods" (fun fleet ->
        task {
            let! node = fleet.Leader()
            use handler = new SocketsHttpHandler(UseProxy = false)
            use port = GrpcChannel.ForAddress($"http://127.0.0.1:{node.Ports.Replication}", GrpcChannelOptions(HttpHandler = handler))

            let put (options: CallOptions) : Task =
                V1.KV.KVClient(port).PutAsync(V1.PutRequest(Table = bytes "default", Key = bytes "a"), options).ResponseAsync

            let follow (options: CallOptions) : Task = Replication.Log.LogClient(port).Follow(options).ResponseStream.MoveNext()

            let stating (version: int) =
                let headers = Metadata()
                headers.Add("regatta-format-version", string version)
                CallOptions(headers, deadlineIn patience)

            let refused (reason: string) (call: Task) =
                task {
                    try
                        do! call
                        failtest $"a caller with {reason} was served"
                    with :? RpcException as e ->
                        Expect.isMatch e.Status.Detail $"{reason}.*run the same build" "the reason"
                        Expect.equal (e.Trailers.GetValue "regatta-write-outcome") "not-applied" "the outcome"
                }

            for version, age in others do
                for call in [ put; follow ] do
                    do! call (stating version) |> refused $"the {age} format version"

            do! follow (patiently ()) |> refused "no format version"
            do! put (patiently ())
            do! put (stating current)
        })

/// The program of an older build.
let olderBuild () =
    match Environment.GetEnvironmentVariable "REGATTA_TEST_PREVIOUS" with
    | null
    | "" -> skiptest "REGATTA_TEST_PREVIOUS does not name the program of an older build; use tests/run upgrade"
    | path -> path

/// Upgrades a leader site of three nodes and a follower site, in the given order. Node 4 is the follower site.
let private rolling (order: int list) (fleet: Fleet) =
    task {
        let older = olderBuild ()
        let leaders = fleet.LeaderSite(3, named "eu")
        let nodes = leaders @ fleet.FollowerSite(leaders, 1, named "us")
        let place = fleet.Path "backups"
        let written = ResizeArray<string>()
        let runOlder (line: string) = Machine.must older ($"{line} --timeout 60s --endpoints {nodes[0].Endpoint}".Split ' ') |> ignore

        for node in nodes do
            node.Program <- older

        do! Fleet.Start nodes
        runOlder "kv put saved 1"
        runOlder $"backup create {place}"

        for id in order do
            let upgraded = nodes[id - 1]
            let! code = upgraded.Process.Terminate patience
            Expect.equal code 0 "the older node's exit code"
            upgraded.Program <- Build.regatta
            do! upgraded.Start()
            do! nodes[0].Run "status --wait 80s" |> succeeds

            // Each build leads the other, and forwards writes to it.
            for leader in 1..3 do
                do! nodes[0].Run $"table move-leader default --to {leader}" |> succeeds

                for node in nodes do
                    let key = $"key-{written.Count}"
                    do! node.Run $"kv put {key} 1 --timeout 60s" |> succeeds
                    written.Add key

            runOlder $"kv put by-older-command {id}"
            let! revision = upgraded.Put("last", string id)

            for node in nodes do
                do! node.Reaches revision
                let! keys = node.Run "kv list -o simple" |> output
                Expect.containsAll (keys.Split('\n', '\t')) written $"the keys after the upgrade of node {id}"

            do! nodes[0].Run "table hash default" |> succeeds

        do! nodes[0].Run $"backup restore {place} --tables default --as restored --yes" |> succeeds
        do! nodes[0].Run "kv get saved -t restored" |> succeeds
    }

let private fromOlder =
    [ onProcesses "is upgraded node by node, the leader site first" (rolling [ 1; 2; 3; 4 ])
      onProcesses "is upgraded node by node, the follower site first" (rolling [ 4; 3; 2; 1 ]) ]

let tests = testList "upgrade" [ directories; backups; sites; Tier.long (testList "an older build" fromOlder) ]
