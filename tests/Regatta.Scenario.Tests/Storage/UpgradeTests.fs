/// Unreadable data, and sites of another wire version, are refused. `tests/run upgrade` also upgrades from a real older build.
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

let private currentVersion = Regatta.Core.WireVersion.Current
let private otherVersions = [ currentVersion - 1, "older"; currentVersion + 1, "newer" ]
let private newer = Regatta.Core.StorageVersion.Current + 1, "newer storage version .*or a later one"
let private migrated = "older storage version .*regatta migrate start .* but no access rules"
let private dumped = "older storage version .*kv dump .*regatta import .* but no revisions"
let private hash (content: byte array) = Convert.ToHexStringLower(XxHash128.Hash content)

let private contents (directory: string) =
    [ for path in Array.sort (Directory.GetFileSystemEntries(directory, "*", SearchOption.AllDirectories)) ->
          path, File.GetLastWriteTimeUtc path, (if File.Exists path then hash (File.ReadAllBytes path) else "") ]

let private expectRefusedUnchanged (advice: string) (directory: string) (commands: string list) =
    task {
        let before = contents directory

        for command in commands do
            let! outcome = (regatta command).WaitAsync testTimeout
            Expect.equal outcome.Code ExitCode.Failed $"{command}: {outcome.Errors}"
            Expect.isMatch outcome.Errors advice command
            Expect.equal (contents directory) before $"the files after {command}"
    }

let private dataCommands (fleet: Fleet) (data: string) =
    let location = fleet.Path "from-disk"

    [ $"leader --data-dir {data}"
      $"follower --data-dir {data} --replication.leader-address http://127.0.0.1:1"
      $"site recover --data-dir {data} --dry-run"
      $"site recover --data-dir {data} --yes"
      $"backup create {location} --data-dir {data}" ]

let private backupCommands (node: Node) (location: string) =
    [ $"backup list {location}"
      $"backup verify {location}"
      $"backup prune {location} --keep 1"
      $"backup create {location} --endpoints 127.0.0.1:{node.Ports.Clients}"
      $"backup restore {location} --replace --yes --endpoints 127.0.0.1:{node.Ports.Clients}" ]

let private directories =
    onRealNodes "every command refuses an unreadable data directory, names its migration, and leaves it untouched" (fun fleet ->
        task {
            for version, advice in [ 2, dumped; 3, migrated; newer ] do
                let root = fleet.Path(string version)
                let data = Directory.CreateDirectory(Path.Combine(root, "site-0", "node-1")).FullName
                File.WriteAllText(Path.Combine(data, "node.json"), $"{{ \"formatVersion\": {version} }}")
                do! expectRefusedUnchanged advice root ($"dev --data-dir {root} --sites 2 --base-port 0" :: dataCommands fleet data)
        })

let private backups =
    onRealNodes "every command refuses an unreadable backup, names its migration, and leaves it untouched" (fun fleet ->
        task {
            let! node = fleet.Leader()

            for version, advice in [ 1, migrated; newer ] do
                let location = fleet.Path(string version)
                let manifests = Directory.CreateDirectory(Path.Combine(location, "backups")).FullName
                let manifest = Text.Encoding.UTF8.GetBytes $"{{ \"format\": {version} }}"
                File.WriteAllBytes(Path.Combine(manifests, $"20260101T000000.000Z-{hash manifest}.json"), manifest)
                do! expectRefusedUnchanged advice location (backupCommands node location)
        })

let private sites =
    onRealNodes "a site refuses callers of another wire version, and callers without one get only Go Regatta's methods" (fun fleet ->
        task {
            let! node = fleet.Leader()
            use handler = new SocketsHttpHandler(UseProxy = false)
            use port = GrpcChannel.ForAddress($"http://127.0.0.1:{node.Ports.Replication}", GrpcChannelOptions(HttpHandler = handler))

            let put (options: CallOptions) : Task =
                V1.KV.KVClient(port).PutAsync(V1.PutRequest(Table = bytes "default", Key = bytes "a"), options).ResponseAsync

            let follow (options: CallOptions) : Task = Replication.Log.LogClient(port).Follow(options).ResponseStream.MoveNext()

            let callWithVersion (version: int) =
                let headers = Metadata()
                headers.Add("regatta-format-version", string version)
                CallOptions(headers, deadlineIn testTimeout)

            let refused (reason: string) (call: Task) =
                task {
                    try
                        do! call
                        failtest $"a caller with {reason} was served"
                    with :? RpcException as e ->
                        Expect.isMatch e.Status.Detail $"{reason}.*run the same build" "the reason"
                        Expect.equal (e.Trailers.GetValue "regatta-write-outcome") "not-applied" "the outcome"
                }

            for version, age in otherVersions do
                for call in [ put; follow ] do
                    do! call (callWithVersion version) |> refused $"the {age} wire version"

            do! follow (withTestTimeout ()) |> refused "no wire version"
            do! put (withTestTimeout ())
            do! put (callWithVersion currentVersion)
        })

let private migration =
    testCase "a migration accepts the key of revision 1, which a table that had no etcd port can have" (fun () ->
        let convert (created: int64) =
            let key = V1Ext.ImportedKey(Kv = Mvcc.KeyValue(Key = bytes "tea", CreateRevision = created, ModRevision = 2L, Version = 2L))
            Regatta.Server.Operations.Imports.ImportedKeyConverter.ToRecord(key, 2L, Regatta.Core.Admission.Limits.Default)

        Expect.equal (convert 1L).Record.Header.CreateRevision 1L "the key's first revision"
        Expect.throwsT<Regatta.Server.ServerException> (fun () -> convert 0L |> ignore) "revision 0")

/// The program of an older build.
let private olderBuild () =
    match Environment.GetEnvironmentVariable "REGATTA_TEST_PREVIOUS" with
    | null
    | "" -> skiptest "REGATTA_TEST_PREVIOUS does not name the program of an older build; use tests/run upgrade"
    | path -> path

/// Upgrades a leader site of three nodes and a follower site, in the given order. Node 4 is the follower site.
let private rollingUpgrade (order: int list) (fleet: Fleet) =
    task {
        let older = olderBuild ()
        let leaders = fleet.LeaderSite(3, named "eu")
        let nodes = leaders @ fleet.FollowerSite(leaders, 1, named "us")
        let location = fleet.Path "backups"
        let written = ResizeArray<string>()
        let runOlder (line: string) = Machine.runOrFail older ($"{line} --timeout 60s --endpoints {nodes[0].Endpoint}".Split ' ') |> ignore

        for node in nodes do
            node.Program <- older

        do! Fleet.Start nodes
        runOlder "kv put saved 1"
        runOlder $"backup create {location}"

        for id in order do
            let upgraded = nodes[id - 1]
            let! code = upgraded.Process.Terminate testTimeout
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
            let! revision = upgraded.Put("last", LargeValueTests.large (string id))

            for node in nodes do
                do! node.WaitForRevision revision
                let! keys = node.Run "kv list -o simple" |> output
                Expect.containsAll (keys.Split('\n', '\t')) written $"the keys after the upgrade of node {id}"
                do! LargeValueTests.expectValue node "last" (LargeValueTests.large (string id))

            do! nodes[0].Run "table hash default" |> succeeds

        for node in nodes do
            do! LargeValueTests.untilUpgraded node.Data

        do! nodes[0].Run $"backup restore {location} --tables default --as restored --yes" |> succeeds
        do! nodes[0].Run "kv get saved -t restored" |> succeeds
    }

/// The first access rule grants nothing to the leader site, so it asks the standby site for its revisions without the right `follow`.
let private upgradeWithoutFollowRight (fleet: Fleet) =
    task {
        let older = olderBuild ()
        let ca = EdgeTrustTests.Authority(fleet.Certificates "certificates")
        let home = fleet.LeaderSite(1, named "home" @ ca.Tls "home").Head
        home.Program <- older
        do! home.Start()
        do! runAll (ca.RunAsRoot home) [ "access grant root * admin"; "access grant standby * follow,forward,promote" ]
        let standby = fleet.FollowerSite([ home ], 1, named "standby" @ ca.Tls "standby").Head
        standby.Program <- older
        do! standby.Start()
        do! untilPrints "follower" (fun () -> ca.RunAsRoot home "status")
        do! ca.RunAsRoot standby "kv put tea 3" |> succeeds

        for node in [ home; standby ] do
            let! _ = node.Process.Terminate testTimeout
            node.Program <- Build.regatta
            do! node.Start()
            do! ca.RunAsRoot home "kv put tea 4 --wait-for standby --timeout 60s" |> succeeds
    }

let private olderSiteNeedsSnapshot (fleet: Fleet) =
    task {
        let leader = fleet.LeaderSite(1, named "eu").Head
        let first, second = fleet.FollowerSite([ leader ], 1, named "us").Head, fleet.FollowerSite([ leader ], 1, named "asia").Head

        for node in [ leader; first; second ] do
            node.Program <- olderBuild ()

        do! Fleet.Start [ leader; first ]
        do! untilPrints "follower" (fun () -> leader.Run "status")
        let! _ = leader.Process.Terminate testTimeout
        leader.Program <- Build.regatta
        do! leader.Start()
        do! until "the leader site waits for the older one" (fun () -> Task.FromResult(leader.Log.Contains "can read 13: us"))
        let! revision = leader.Put("a", LargeValueTests.large "1")
        do! second.Start()
        do! second.WaitForRevision revision
        do! LargeValueTests.expectValue second "a" (LargeValueTests.large "1")
    }

let private fromOlder =
    [ onProcesses "is upgraded node by node, the leader site first" (rollingUpgrade [ 1; 2; 3; 4 ])
      onProcesses "is upgraded node by node, the follower site first" (rollingUpgrade [ 4; 3; 2; 1 ])
      onProcesses "reads the snapshot of a table with large values from an upgraded leader site" olderSiteNeedsSnapshot
      onProcesses "is upgraded with access rules, a leader site of one node first" upgradeWithoutFollowRight ]

let tests = testList "upgrade" [ directories; backups; sites; migration; Tier.long (testList "an older build" fromOlder) ]
