module Regatta.EndToEnd.Tests.SiteDiskTests

open System
open System.Diagnostics
open System.IO
open System.Threading.Tasks
open Regatta.Testing
open Regatta.Testing.Nodes

let private size = { Workers = 8; KeysPerWorker = 6; MaxValueBytes = 2000 }
let private patience = TimeSpan.FromSeconds 120.0

/// A site under load whose nodes have separate disks.
type private SiteWithDisks(draw: Random) =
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
            return if round % 2 = 1 then leader else (leader + draw.Next(1, 3)) % 3
        }

    /// Restarts the lost nodes, and checks that the site serves all data.
    member _.Recover(lost: int list, what: string) =
        task {
            for index in lost do
                disks[index].Restore()
                site.Start index

            do! site.Ready()
            let! _ = load.GoesOn(Site.All, $"the site was whole again after {what}")
            do! load.More 50
            do! load.Settle $"after {what}"
        }

    interface IDisposable with
        member _.Dispose() =
            (site :> IDisposable).Dispose()
            disks |> List.iter (fun disk -> (disk :> IDisposable).Dispose())

let private failedSyncs =
    Case.ofLongTask
        "EIO from the syncs of one node under load: it stops with the reason, the site continues, and it can be started again"
        (fun () ->
            task {
                FaultySyncs.Needs "failing fsync and fdatasync"
                Ext4Disk.Needs "losing what a failed sync left behind"
                use scratch = new Scratch()
                let draw = Random Seed.current
                use disked = new SiteWithDisks(draw)
                let site, load = disked.Site, disked.Load
                do! site.StartAll()
                let faults = Scale.pick 1 20
                let mutable failures = 0
                let mutable longest = TimeSpan.Zero

                for fault in 1..faults do
                    do! load.Begin(draw.Next(50, 500))
                    let! victim = disked.Victim fault
                    let node = site.Node victim
                    use syncs = FaultySyncs.Attach(FailsWithEio, node.Id, scratch.Sub $"strace-{fault}")
                    let! code = node.Exit patience
                    let! gap = load.GoesOn(Site.Except victim, $"node {victim + 1} stopped")
                    longest <- max longest gap

                    if code = 0 || not (node.Output.Contains("Input/output error", StringComparison.OrdinalIgnoreCase)) then
                        site.Fail $"node {victim + 1} ended with exit code {code} and did not say that its disk failed"

                    do! syncs.Ended
                    failures <- failures + syncs.Faults.Length
                    disked.Disk(victim).CutPower()
                    do! disked.Recover([ victim ], $"failed syncs of node {victim + 1}")

                if failures = 0 then site.Fail "no sync failed, so the test shows nothing"

                Report.fact
                    $"site, EIO: {faults} nodes stopped with a reason ({failures} failed syncs), writes went on within {longest.TotalSeconds:f2} s; {load.Text}"
            })

/// A single node stops because its disk fails; all three are killed at the same time, because the last ones would not notice.
let private powerLosses =
    Case.ofTask "power loss of one node and of all three at once: no acknowledged write is lost" (fun () ->
        task {
            Ext4Disk.Needs "power loss"
            let draw = Random Seed.current
            use disked = new SiteWithDisks(draw)
            let site, load = disked.Site, disked.Load
            do! site.StartAll()
            let losses = Scale.pick 2 52

            for loss in 1..losses do
                do! load.Begin(draw.Next(1, 500))

                if loss % 2 = 0 then
                    for index in Site.All do
                        disked.Disk(index).CutPower()

                    do! site.Kill Site.All
                    do! disked.Recover(Site.All, "power loss of all nodes")
                else
                    let! victim = disked.Victim(loss / 2)
                    disked.Disk(victim).CutPower()
                    let! code = site.Node(victim).Exit patience

                    if code = 0 then site.Fail $"node {victim + 1}, whose disk is gone, ended with exit code 0"

                    do! disked.Recover([ victim ], $"power loss of node {victim + 1}")

            Report.fact $"site, power loss: {losses}, of one node and of all three in turn; {load.Text}"
        })

/// Waits until another node is the leader; returns this node after a timeout.
let rec private anotherLeader (site: Site) (former: int) (since: Stopwatch) =
    task {
        let! leader = site.Leader()
        if leader = former && since.Elapsed < patience then return! anotherLeader site former since else return leader
    }

/// Node 1 has a small disk.
let private lowDisk =
    Case.ofLongTask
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
                disk.FillUpTo(mark - 16L * megabyte)
                let since = Stopwatch.StartNew()

                let! leader = anotherLeader site 0 since
                let moving = since.Elapsed
                if leader = 0 then site.Fail $"node 1 still leads {patience} after its disk was low"
                let! _ = load.GoesOn(Site.All, "a disk was low")
                let! status = site.Clients[1].Status()

                if status.Errors |> Seq.exists _.StartsWith("node 1 is low on disk space") |> not then
                    site.Fail $"node 2 does not say that node 1 is low on disk space: %A{List.ofSeq status.Errors}"

                disk.FillUpTo(48L * megabyte)
                let! gap = load.GoesOn(Site.Except 0, "a disk was full")
                disk.MakeRoom()
                do! site.Ready()
                do! load.More 50
                do! load.Settle "after a disk was full"

                Report.fact
                    $"site, one full disk: another node led {moving.TotalSeconds:f1} s after it was low, writes went on {gap.TotalSeconds:f2} s after it was full; {load.Text}"
            })

/// As docs/how-to/operations.md says: the node is stopped, and another machine starts it with an empty disk.
let private replacements =
    Case.ofTask "every node in turn is replaced by one with an empty disk, under load: no acknowledged write is lost" (fun () ->
        task {
            use site = new Site([])
            let load = SiteLoad(site, size, 6)
            do! site.StartAll()
            let mutable longest = TimeSpan.Zero

            for index in Site.All do
                do! load.Begin 200
                let! code = site.Node(index).Terminate patience
                if code <> 0 then site.Fail $"node {index + 1} ended with exit code {code}"
                let! gap = load.GoesOn(Site.Except index, $"node {index + 1} was stopped")
                longest <- max longest gap
                Directory.Delete(site.Data index, true)
                site.Start index
                do! site.Ready()
                let! _ = load.GoesOn(Site.All, $"node {index + 1} was replaced")
                do! load.Settle $"after node {index + 1} was replaced"

            Report.fact $"site, all nodes replaced: writes went on within {longest.TotalSeconds:f2} s; {load.Text}"
        })

let tests = Expecto.Tests.testList "a site's disks" [ failedSyncs; powerLosses; lowDisk; Tier.long replacements ]
