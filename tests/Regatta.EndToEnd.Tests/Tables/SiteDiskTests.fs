module Regatta.EndToEnd.Tests.SiteDiskTests

open System
open System.Diagnostics
open System.IO
open System.Threading.Tasks
open Regatta.Testing
open Regatta.Testing.Nodes

let private size = { Workers = 8; KeysPerWorker = 6; MaxValueBytes = 2000 }
let private timeout = TimeSpan.FromSeconds 120.0

/// A site under load whose nodes have separate disks.
type private SiteWithDisks(random: Random) =
    let disks = List.init 3 (fun _ -> new Ext4Disk(1024))
    let site = new Site([], optionsOf = (fun index -> [ "--data-dir"; Path.Combine(disks[index].Path, "data") ]))
    let load = SiteLoad(site, size, 6)

    member _.Site = site
    member _.Load = load
    member _.Disk(index: int) = disks[index]

    /// The leader and a follower in turn.
    member _.Victim(round: int) =
        task {
            let! leader = site.Leader()
            return if round % 2 = 1 then leader else (leader + random.Next(1, 3)) % 3
        }

    /// Restarts the lost nodes, and checks that the site serves all data.
    member _.Recover(lostNodes: int list, description: string) =
        task {
            for index in lostNodes do
                disks[index].Restore()
                site.Start index

            do! site.WaitUntilReady()
            let! _ = load.WaitForWritesOn(Site.All, $"the site was whole again after {description}")
            do! load.WaitForWrites 50
            do! load.StopAndVerify $"after {description}"
        }

    interface IDisposable with
        member _.Dispose() =
            (site :> IDisposable).Dispose()
            disks |> List.iter (fun disk -> (disk :> IDisposable).Dispose())

let private failedSyncs =
    longTaskCase
        "EIO from the syncs of one node under load: it stops with the reason, the site continues, and it can be started again"
        (fun () ->
            task {
                FaultySyncs.Require "failing fsync and fdatasync"
                Ext4Disk.Require "losing what a failed sync left behind"
                use scratch = new TempDirectory()
                let random = Random Seed.current
                use disked = new SiteWithDisks(random)
                let site, load = disked.Site, disked.Load
                do! site.StartAll()
                let faults = Scale.pick 1 20
                let mutable failures = 0
                let mutable longest = TimeSpan.Zero

                for fault in 1..faults do
                    do! load.Begin(random.Next(50, 500))
                    let! victim = disked.Victim fault
                    let node = site.Node victim
                    use syncs = FaultySyncs.Attach(FailsWithEio, node.Id, scratch.PathOf $"strace-{fault}")
                    let! code = node.WaitForExit timeout
                    let! gap = load.WaitForWritesOn(Site.Except victim, $"node {victim + 1} stopped")
                    longest <- max longest gap

                    if code = 0 || not (node.Output.Contains("Input/output error", StringComparison.OrdinalIgnoreCase)) then
                        site.Fail $"node {victim + 1} ended with exit code {code} and did not say that its disk failed"

                    do! syncs.Ended
                    failures <- failures + syncs.Faults.Length
                    disked.Disk(victim).CutPower()
                    do! disked.Recover([ victim ], $"failed syncs of node {victim + 1}")

                if failures = 0 then site.Fail "no sync failed, so the test shows nothing"

                Report.record
                    $"site, EIO: {faults} nodes stopped with a reason ({failures} failed syncs), writes went on within {longest.TotalSeconds:f2} s; {load.Summary}"
            })

/// A single node stops because its disk fails; all three are killed at the same time, because the last ones would not notice.
let private powerLosses =
    taskCase "power loss of one node and of all three at once: no acknowledged write is lost" (fun () ->
        task {
            Ext4Disk.Require "power loss"
            let random = Random Seed.current
            use disked = new SiteWithDisks(random)
            let site, load = disked.Site, disked.Load
            do! site.StartAll()
            let losses = Scale.pick 2 52

            for loss in 1..losses do
                do! load.Begin(random.Next(1, 500))

                if loss % 2 = 0 then
                    for index in Site.All do
                        disked.Disk(index).CutPower()

                    do! site.Kill Site.All
                    do! disked.Recover(Site.All, "power loss of all nodes")
                else
                    let! victim = disked.Victim(loss / 2)
                    disked.Disk(victim).CutPower()
                    let! code = site.Node(victim).WaitForExit timeout

                    if code = 0 then site.Fail $"node {victim + 1}, whose disk is gone, ended with exit code 0"

                    do! disked.Recover([ victim ], $"power loss of node {victim + 1}")

            Report.record $"site, power loss: {losses}, of one node and of all three in turn; {load.Summary}"
        })

/// Waits until another node is the leader; returns this node after a timeout.
let rec private waitForNewLeader (site: Site) (formerLeader: int) (stopwatch: Stopwatch) =
    task {
        let! leader = site.Leader()

        if leader = formerLeader && stopwatch.Elapsed < timeout then
            return! waitForNewLeader site formerLeader stopwatch
        else
            return leader
    }

/// Node 1 has a small disk.
let private lowDisk =
    longTaskCase
        "one full disk of three under load: its leaderships move to others while it is low, and writes continue when it is full"
        (fun () ->
            task {
                Machine.needsRoot "a small file system"
                use disk = new SmallDisk(512)
                let megabyte = 1L <<< 20
                let mark = 256L * megabyte
                let onDisk index = if index = 0 then [ "--data-dir"; Path.Combine(disk.Path, "data") ] else []
                use site = new Site([ "--disk.low-water-bytes"; string mark ], optionsOf = onDisk)
                let load = SiteLoad(site, size, 6)
                do! site.StartAll()
                let! _ = site.Clients[0].MoveLeader 1
                do! load.Begin 50
                disk.FillLeaving(mark - 16L * megabyte)
                let stopwatch = Stopwatch.StartNew()

                let! leader = waitForNewLeader site 0 stopwatch
                let moving = stopwatch.Elapsed
                if leader = 0 then site.Fail $"node 1 still leads {timeout} after its disk was low"
                let! _ = load.WaitForWritesOn(Site.All, "a disk was low")
                let! status = site.Clients[1].Status()

                if status.Errors |> Seq.exists _.StartsWith("node 1 is low on disk space") |> not then
                    site.Fail $"node 2 does not say that node 1 is low on disk space: %A{List.ofSeq status.Errors}"

                disk.FillLeaving(48L * megabyte)
                let! gap = load.WaitForWritesOn(Site.Except 0, "a disk was full")
                disk.Release()
                do! site.WaitUntilReady()
                do! load.WaitForWrites 50
                do! load.StopAndVerify "after a disk was full"

                Report.record
                    $"site, one full disk: another node led {moving.TotalSeconds:f1} s after it was low, writes went on {gap.TotalSeconds:f2} s after it was full; {load.Summary}"
            })

/// As docs/how-to/operations.md says: the node is stopped, and another machine starts it with an empty disk.
let private replacements =
    taskCase "every node in turn is replaced by one with an empty disk, under load: no acknowledged write is lost" (fun () ->
        task {
            use site = new Site([])
            let load = SiteLoad(site, size, 6)
            do! site.StartAll()
            let mutable longest = TimeSpan.Zero

            for index in Site.All do
                do! load.Begin 200
                let! code = site.Node(index).Terminate timeout
                if code <> 0 then site.Fail $"node {index + 1} ended with exit code {code}"
                let! gap = load.WaitForWritesOn(Site.Except index, $"node {index + 1} was stopped")
                longest <- max longest gap
                Directory.Delete(site.Data index, true)
                site.Start index
                do! site.WaitUntilReady()
                let! _ = load.WaitForWritesOn(Site.All, $"node {index + 1} was replaced")
                do! load.StopAndVerify $"after node {index + 1} was replaced"

            Report.record $"site, all nodes replaced: writes went on within {longest.TotalSeconds:f2} s; {load.Summary}"
        })

let tests = Expecto.Tests.testList "a site's disks" [ failedSyncs; powerLosses; lowDisk; Tier.long replacements ]
