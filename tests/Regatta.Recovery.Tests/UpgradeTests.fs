/// Data, nodes and sites of another format version are refused. `tests/run upgrade` also tries that with a real older build.
module Regatta.Recovery.Tests.UpgradeTests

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

/// The program of a build with an older format version.
let private olderBuild () =
    match Environment.GetEnvironmentVariable "REGATTA_TEST_PREVIOUS" with
    | null
    | "" -> skiptest "REGATTA_TEST_PREVIOUS does not name the program of an older build; use tests/run upgrade"
    | path -> path

let private startOlder (start: NodeStart) = NodeProcess.Start { start with Regatta = olderBuild () }
let private runOlder (line: string) = Machine.run patience (olderBuild ()) [ yield! line.Split ' ' ]
let private logs (text: string) (node: NodeProcess) = until $"the log has '{text}'" (fun () -> Task.FromResult(node.Output.Contains text))

let private olderData =
    drill "its data directory and backups are refused untouched, and a dump moves its data" (fun fleet ->
        task {
            let data, place, dump = fleet.Path "older", fleet.Path "backups", fleet.Path "dump"
            use ports = Ports.Take()
            use older = startOlder (Launch.leader data ports [])
            do! older.Ready()
            let! node = fleet.Leader()
            let atOlder (line: string) = $"{line} --endpoints 127.0.0.1:{ports.Clients}"

            let! copied = regatta (atOlder $"backup create {place}")
            Expect.stringContains copied.Errors "the build that the node runs" "a backup of the older node by this build"

            for line in [ $"kv put a 1 -t {Launch.table}"; $"backup create {place}" ] do
                Expect.equal (runOlder (atOlder line)).ExitCode 0 line

            File.WriteAllText(dump, (runOlder (atOlder $"kv dump -t {Launch.table}")).Out)
            do! older.Kill()
            do! refuseUntouched "older" data (openingData fleet data)
            do! refuseUntouched "older" place (openingBackups node place)
            let restored = runOlder $"backup restore {place} --replace --yes --endpoints 127.0.0.1:{node.Ports.Clients}"
            Expect.stringContains restored.Error "format version" "a restore at this node by the older build"

            do! node.Run $"import {dump}" |> succeeds
            let! value = node.Run "kv get a" |> output
            Expect.equal value "1" "the moved value"
        })

let private olderNode =
    drill "its node forms no site with nodes of this build" (fun fleet ->
        task {
            use first = Ports.Take()
            use second = Ports.Take()
            use third = Ports.Take()
            let node (id: int) = Launch.siteNode id (fleet.Path $"node-{id}") [ first; second; third ] []
            // The lower id dials, so each build has to refuse the other.
            use dialling = NodeProcess.Start(node 1)
            use older = startOlder (node 2)
            use dialled = NodeProcess.Start(node 3)
            do! dialled |> logs "has the older format version"
            do! older |> logs $"version {current}"
            do! dialling |> logs "Check that the build"
        })

let private olderSites =
    drill "its sites neither lead nor follow a site of this build" (fun fleet ->
        task {
            use leading = Ports.Take()
            use olderLeader = startOlder (Launch.leader (fleet.Path "leader") leading [])
            do! olderLeader.Ready()
            use waiting = Ports.Take()
            let upstream = $"http://127.0.0.1:{leading.Replication}"
            use follower = NodeProcess.Start(Launch.followerNode [ upstream ] 1 (fleet.Path "new") [ waiting ] [])
            do! follower |> logs "run the same build at all sites"

            let! leader = fleet.Leader()
            use following = Ports.Take()
            use olderFollower = startOlder (Launch.followerNode [ leader.AddressForSites ] 1 (fleet.Path "follower") [ following ] [])
            do! olderFollower |> logs "run the same build at all sites"
        })

let tests =
    testList "upgrade" [ directories; backups; sites; Tier.long (testList "an older build" [ olderData; olderNode; olderSites ]) ]
