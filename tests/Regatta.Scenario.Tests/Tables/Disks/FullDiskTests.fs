/// A full disk stops only what grows (docs/design/storage.md#full-disks). No test restarts a node that has stopped by itself.
module Regatta.Scenario.Tests.FullDiskTests

open System
open System.IO
open System.Net.Http
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Simulation.Groups
open Regatta.Testing.Sites

let private megabyte = 1L <<< 20
let private dataDirOn (disk: Ext4Disk) = [ "--data-dir"; Path.Combine(disk.Path, "data") ]

/// A test with file systems of so many megabytes. The nodes have the default low-water mark.
let private onDisks name (sizes: int list) (body: Fleet -> Ext4Disk list -> Task<unit>) =
    taskCase name (fun () ->
        task {
            Ext4Disk.Require "a small file system"
            let disks = [ for size in sizes -> new Ext4Disk(size) ]

            try
                do! withFleet InProcess (fun fleet -> body fleet disks)
            finally
                disks |> List.iter (fun disk -> (disk :> IDisposable).Dispose())
        })

let private leaderWithTable (fleet: Fleet) options =
    task {
        let! leader = fleet.Leader options
        do! runAll leader.Run [ "table create big"; "kv put kept before --table big" ]
        return leader
    }

let private waitForValue (node: Node) table key value = untilPrints value (fun () -> node.Run $"kv get {key} --table {table}")
let private waitForStatus (node: Node) text = untilPrints text (fun () -> node.Run "status")

/// The first nodes of the site get the disks.
let private startFollower (fleet: Fleet) leader size (disks: Ext4Disk list) =
    task {
        let nodes = fleet.FollowerSite([ leader ], size, named "edge")
        nodes |> List.iteri (fun index node -> node.Launch(if index < disks.Length then dataDirOn disks[index] else []))

        for node in nodes do
            do! node.WaitForReady()
            do! waitForValue node "big" "kept" "before"

        return nodes
    }

/// Writes so many megabytes to `big`. The keys are in no order, so compactions must rewrite them.
let private grow (leader: Node) (megabytes: int) =
    task {
        let random, value = Random Seed.current, Array.zeroCreate<byte> 1_000_000
        random.NextBytes value

        for _ in 1..megabytes do
            use! reply = http.PutAsync($"{leader.Rest}/v1/kv/big/junk/{random.Next()}", new ByteArrayContent(value))
            Expect.isTrue reply.IsSuccessStatusCode $"a put: {reply.StatusCode}"
    }

let private expectReplication (leader: Node) (nodes: Node list) table (value: string) =
    task {
        do! leader.Run $"kv put probe {value} --table {table}" |> succeeds

        for node in nodes do
            do! waitForValue node table "probe" value
    }

let private expectRecoveryAfterShrink (leader: Node) (nodes: Node list) =
    task {
        do! leader.Run "kv del --prefix junk/ --table big --yes" |> succeeds
        do! expectReplication leader nodes "big" "shrunk"

        for node in nodes do
            do! node.WaitForReady()
            do! waitForValue node "big" "kept" "before"

        do! expectReplication leader nodes "big" "following"
        do! nodes.Head.Run "table hash big" |> succeeds
    }

let private expectTableDeletion (leader: Node) (node: Node) =
    task {
        do! leader.Run "table delete big --yes" |> succeeds
        do! eventually "the table is gone" (fun list -> list.Code = 0 && not (list.Output.Contains "big")) (fun () -> node.Run "table list")
    }

/// Call it last, because it turns access rules on.
let private expectRevocation (fleet: Fleet) (leader: Node) (node: Node) =
    task {
        let run (at: Node) identity line = at.Run $"%s{line} --token-file {fleet.Path identity}"
        let! root = leader.Run "access token create root" |> output
        File.WriteAllText(fleet.Path "root", root)
        do! run leader "root" "access grant root * admin" |> succeeds
        let! guest = run leader "root" "access token create guest" |> output
        File.WriteAllText(fleet.Path "guest", guest)
        do! run leader "root" "access grant guest default read" |> succeeds
        do! untilPrints "guest" (fun () -> run node "root" "access list")
        do! untilPrints "early" (fun () -> run node "guest" "kv get probe")
        do! run leader "root" "access revoke guest default" |> succeeds
        do! untilPrints "guest" (fun () -> run node "guest" "kv get probe")
    }

let private outgrownDiskTest size =
    onDisks $"a table outgrows a follower site of {size}: others go on, and it follows once it has shrunk" (List.replicate size 400)
    <| fun fleet disks ->
        task {
            let! leader = leaderWithTable fleet []
            let! nodes = startFollower fleet leader size disks
            do! grow leader 130
            do! waitForStatus nodes.Head "is lagging: Disk space is short: node"
            do! expectReplication leader nodes "default" "meanwhile"
            do! waitForValue nodes.Head "big" "kept" "before"
            do! expectRecoveryAfterShrink leader nodes
        }

let private oneSmallDisk =
    onDisks "one full node of three keeps running while its site goes on, and catches up once the table has shrunk" [ 400 ]
    <| fun fleet disks ->
        task {
            let! leader = leaderWithTable fleet []
            let! nodes = startFollower fleet leader 3 disks
            do! grow leader 200
            do! expectReplication leader nodes.Tail "big" "meanwhile"
            do! waitForStatus nodes[1] "node 1 is low on disk space"
            do! expectRecoveryAfterShrink leader nodes
        }

let private largeSnapshot =
    onDisks "a snapshot that does not fit is reported, and fetched once the table has shrunk" [ 400 ]
    <| fun fleet disks ->
        task {
            let! leader = leaderWithTable fleet [ "--changelog.max-count"; "5" ]
            let! nodes = startFollower fleet leader 1 disks
            do! nodes.Head.Stop()
            do! grow leader 300
            nodes.Head.Launch(dataDirOn disks.Head)
            do! waitForStatus nodes.Head "does not fit on the disk of node 1"
            do! expectReplication leader nodes "default" "meanwhile"
            do! expectRecoveryAfterShrink leader nodes
        }

/// Takes every byte, also those that the node then releases from its reserve file.
let private fillCompletely (disk: Ext4Disk) =
    task {
        let hasReserve megabytes =
            until $"the reserve has {megabytes} MiB" (fun () ->
                let file = FileInfo(Path.Combine(disk.Path, "data", "reserve"))
                Task.FromResult(file.Exists && file.Length = megabytes * megabyte))

        do! hasReserve 128L
        // Two steps, because a flush that is under way when the last byte goes would stop the node.
        Ballast(disk.Path).FillLeaving(2L * megabyte)
        do! hasReserve 96L
        Machine.runOrFail "sync" [ "-f"; disk.Path ] |> ignore
        Ballast(disk.Path).FillLeaving 0L
    }

let private filledFollower size =
    onDisks $"another program fills a follower site of {size}: it reads, restarts, deletes tables and revokes" (List.replicate size 600)
    <| fun fleet disks ->
        task {
            let! leader = leaderWithTable fleet []
            let! nodes = startFollower fleet leader size disks
            do! grow leader 3
            do! expectReplication leader nodes "default" "first"

            for disk in disks do
                do! fillCompletely disk

            for node in nodes do
                do! node.Stop()
                Expect.equal node.ExitCode (Some 0) node.Log

            for node, disk in List.zip nodes disks do
                Ballast(disk.Path).FillLeaving 0L
                node.Launch(dataDirOn disk)

            do! waitForValue nodes.Head "default" "probe" "first"
            disks |> List.iter (fun disk -> Ballast(disk.Path).Release())
            do! expectReplication leader nodes "default" "early"

            for disk in disks do
                do! fillCompletely disk

            do! waitForStatus nodes.Head "its disk counts as full"
            do! leader.Run "kv put waiting late" |> succeeds
            do! waitForStatus nodes.Head "is lagging: Disk space is short"
            do! expectTableDeletion leader nodes.Head
            do! expectRevocation fleet leader nodes.Head
            disks |> List.iter (fun disk -> Ballast(disk.Path).Release())

            for node in nodes do
                do! waitForValue node "default" $"""waiting --token-file {fleet.Path "root"}""" "late"
        }

let private filledLeader =
    onDisks "another program fills the leader site: it refuses puts, deletes tables and revokes" [ 600 ]
    <| fun fleet disks ->
        task {
            let! leader = leaderWithTable fleet (dataDirOn disks.Head)
            do! expectReplication leader [] "default" "early"
            do! fillCompletely disks.Head
            do! untilPrints "Disk space is short: node 1" (fun () -> leader.Run "kv put more 1")
            do! expectTableDeletion leader leader
            do! expectRevocation fleet leader leader
        }

let private startWithoutReserve =
    onDisks "a node without a reserve file starts with less space than a write-ahead log usually takes" [ 600 ]
    <| fun fleet disks ->
        task {
            let! leader = leaderWithTable fleet (dataDirOn disks.Head)
            do! leader.Stop()
            File.Delete(Path.Combine(disks.Head.Path, "data", "reserve"))
            Ballast(disks.Head.Path).FillLeaving(15L * megabyte)
            leader.Launch()
            do! waitForValue leader "big" "kept --consistency site" "before"
            Expect.isGreaterThan (Ballast(disks.Head.Path).FreeBytes) megabyte "free bytes"
        }

let private reserveAfterPowerLoss =
    onDisks "the reserve file survives a power loss" [ 600 ]
    <| fun _ disks ->
        task {
            Regatta.Storage.DataDirectory.DiskReserveFile.Adjust(disks.Head.Path, 500L * megabyte, 256L * megabyte)
            disks.Head.CutPower()
            disks.Head.Restore()
            Expect.equal (FileInfo(Path.Combine(disks.Head.Path, "reserve")).Length) (128L * megabyte) "its length"
        }

let private largeCompaction valueBytes =
    onDisks $"a compaction of {valueBytes}-byte values that does not fit is aborted, and the node goes on" [ 450 ]
    <| fun fleet disks ->
        task {
            let! leader = fleet.Leader(dataDirOn disks.Head @ [ "--disk.low-water-bytes"; "128MiB"; "--changelog.max-bytes"; "1MiB" ])
            let random, value = Random Seed.current, Array.zeroCreate<byte> valueBytes

            let put () =
                Etcd.RequestOp(RequestPut = Etcd.PutRequest(Key = bytes $"junk/{random.Next()}", Value = ByteString.CopyFrom value))

            let delete () = leader.Run "kv del --prefix junk/ --yes"
            random.NextBytes value

            let isSuspendedAfterWrites () =
                task {
                    for _ in 1..10 do
                        let request = Etcd.TxnRequest()
                        request.Success.AddRange [ for _ in 1 .. 1_000_000 / valueBytes -> put () ]
                        let! status = statusOf (Etcd.KV.KVClient(leader.Etcd).TxnAsync(request, withTestTimeout ()).ResponseAsync)
                        Expect.contains [ Grpc.Core.StatusCode.OK; Grpc.Core.StatusCode.ResourceExhausted ] status "a write"

                    return fleet.Log.Contains "Compactions suspended"
                }

            do! until "the node suspends its compactions" isSuspendedAfterWrites
            do! fleet.WaitForLog "Compactions resumed"
            Ballast(disks.Head.Path).FillLeaving(100L * megabyte)
            do! eventually "a delete is accepted" (fun reply -> reply.Code = 0) delete
            do! eventually "a put is accepted" (fun reply -> reply.Code = 0) (fun () -> leader.Run "kv put after 1")
        }

let private simulatedSites =
    onlySimulated "full sites delete tables and revoke rights, and a table catches up when its snapshot fits" (fun fleet ->
        task {
            let! leader = leaderWithTable fleet []
            let! nodes = startFollower fleet leader 3 []
            nodes.Head.SetDiskSpace DiskSpace.Full
            do! leader.Run "kv put probe early" |> succeeds
            do! waitForStatus nodes.Head "is lagging: Disk space is short"
            nodes.Head.SetDiskSpace DiskSpace.FitsSnapshots
            do! waitForValue nodes.Head "default" "probe" "early"
            nodes.Head.SetDiskSpace DiskSpace.Full
            leader.SetDiskSpace DiskSpace.Full
            do! expectTableDeletion leader nodes.Head
            do! expectRevocation fleet leader nodes.Head
        })

let private real =
    [ outgrownDiskTest 1
      outgrownDiskTest 3
      oneSmallDisk
      largeSnapshot
      filledFollower 1
      filledFollower 3
      filledLeader
      startWithoutReserve
      reserveAfterPowerLoss ]
    @ List.map largeCompaction [ 10_000; 16_000 ]

let tests = testList "full disks" [ simulatedSites; Tier.medium (testSequenced (testList "real" real)) ]
