/// Releases that a person moves, as the tables of the rings show them.
module Regatta.Scenario.Tests.Releases.StepTests

open System.Threading.Tasks
open Expecto
open Regatta.Protocol
open Regatta.Protocol.V1Ext
open Regatta.Testing
open Regatta.Testing.Sites

let expectRings (node: Node) (canary: string) (world: string) =
    Task.WhenAll(node.ExpectContent("default@canary", canary), node.ExpectContent("default@world", world))

/// The site `lab`, whose table was staged with the content a=1.
let startStaged (fleet: Fleet) =
    task {
        let! node = fleet.Leader(named "lab")
        let! _ = node.Put("a", "1")
        do! node.Init(twoRings ())
        return node
    }

let private rollback (node: Node) (release: int64) : Task =
    node.Releases.RollbackAsync(RollbackRequest(Table = "default", To = release), withTestTimeout ()).ResponseAsync

let private remove (node: Node) (discards: bool) : Task =
    node.Releases.RemoveAsync(RemoveReleasesRequest(Table = "default", DiscardDraft = discards), withTestTimeout ()).ResponseAsync

let private ringByRing =
    onRealNodes "a release reaches one ring at a time, and an abort takes it back at every site" (fun fleet ->
        task {
            let! node = startStaged fleet
            let! follower = fleet.Follower node
            do! expectRefused "write to 'default@draft'" (follower.Put("a", "2"))
            do! expectRefused "nothing to release" (node.StartRelease())
            do! follower.Draft("b", "new")
            do! expectRings node "a=1" "a=1"
            do! node.Release("a", "2")
            do! expectRings node "a=2 b=new" "a=1"
            do! expectRefused "still in progress" (node.StartRelease())
            do! node.Promote()
            do! follower.WaitForContent("default@world", "a=2 b=new")
            do! node.Abort()
            do! expectRings node "a=1" "a=1"
            do! follower.WaitForContent("default@world", "a=1")
            do! expectRefused "no release in progress" (node.Promote())
        })

let private hotfixes =
    simulated "a hotfix survives later steps, aborts and rollbacks, until it is lifted and a release changes its key" (fun fleet ->
        task {
            let! node = startStaged fleet
            let! first = node.Status()
            do! node.Draft("kill/x", "released")
            do! node.Release("a", "2")
            do! node.Hotfix("kill/x", "on")
            do! expectRings node "a=2 kill/x=on" "a=1 kill/x=on"
            do! node.Complete()
            do! node.Release("a", "3")
            do! node.Complete()
            do! expectRings node "a=3 kill/x=on" "a=3 kill/x=on"
            do! rollback node first.Stable
            do! node.Complete()
            do! node.Lift "kill/x"
            do! node.Draft("a", "4")
            do! node.Release("kill/x", "off")
            do! expectRings node "a=4 kill/x=off" "a=1 kill/x=on"
            do! node.Abort()
            do! expectRings node "a=1 kill/x=on" "a=1 kill/x=on"
            do! node.ForceStartRelease()
            do! node.Complete()
            let! status = node.Status()
            Expect.isEmpty status.Hotfixes "hotfixes"
        })

let private tenReleases =
    simulated "the last ten releases can be rolled back to, even after a restart" (fun fleet ->
        task {
            let! node = startStaged fleet
            let! first = node.Status()

            for value in 2..12 do
                do! node.Release("a", string value)
                do! node.Complete()

            do! node.Stop()
            do! node.Start()
            let! status = node.Status()
            do! expectRefused "choose one of" (rollback node first.Stable)
            do! rollback node status.Releases[0].Id
            do! expectRings node "a=3" "a=12"
        })

let private undo =
    simulated "a plan can be replaced, removed and set up again" (fun fleet ->
        task {
            let! node = startStaged fleet
            do! node.Release("a", "2")
            do! expectRefused "still in progress" (remove node true)

            for table in [ "default"; "default@draft"; "default@world" ] do
                let! deletion = node.Run $"table delete {table} --yes"
                Expect.stringContains deletion.Errors "with `regatta release remove default`" table
                let! dryRun = node.Run $"table delete {table} --dry-run"
                Expect.stringContains dryRun.Errors "uses staged releases" $"a dry run for {table}"

            do! node.Complete()
            do! node.Init(planOf [ "early", [ "lab" ]; "world", [] ])
            do! node.ExpectContent("default@early", "a=2")
            do! node.Draft("a", "3")
            do! expectRefused "unreleased changes" (remove node false)
            do! remove node true
            let! tables = output (node.Run "table list --all")
            Expect.isFalse (tables.Contains '@') tables
            let! _ = node.Put("b", "1")
            do! node.Init(twoRings ())
            do! expectRings node "a=2 b=1" "a=2 b=1"
        })

let private repeated =
    simulated "init with an unchanged plan commits nothing" (fun fleet ->
        task {
            let! node = startStaged fleet
            do! node.Init(twoRings ())
            let! status = node.Status()
            Expect.hasLength status.Log 1 "events"
        })

let private leases =
    simulated "a table with a lease is not staged, and a draft grants none" (fun fleet ->
        task {
            let! node = fleet.Leader(named "lab")
            let etcd = Etcd.Lease.LeaseClient node.Etcd
            let! lease = etcd.LeaseGrantAsync(Etcd.LeaseGrantRequest(TTL = 3600L), withTestTimeout ())
            do! expectRefused "has leases" (node.Init(twoRings ()))
            let! _ = etcd.LeaseRevokeAsync(Etcd.LeaseRevokeRequest(ID = lease.ID), withTestTimeout ())
            do! node.Init(twoRings ())

            for table, reason in [ "default", "uses staged releases"; "default@draft", "a draft cannot have leases" ] do
                let! put = node.Run $"kv put a 1 --ttl 1h --table {table}"
                Expect.stringContains put.Errors reason table
        })

let private busy =
    simulated "init on a table that is being written keeps every acknowledged write, and no refused one" (fun fleet ->
        task {
            let! node = fleet.Leader(named "lab")
            let last = Array.zeroCreate<int> 8

            let write (writer: int) =
                task {
                    while true do
                        let! _ = node.Put(string writer, string (last[writer] + 1))
                        last[writer] <- last[writer] + 1
                }

            let writers = Task.WhenAll [ for writer in 0..7 -> expectRefused "uses staged releases" (write writer) ]
            do! until "all writers run" (fun () -> Task.FromResult(Array.min last > 0))
            do! node.Init(twoRings ())
            let! _ = writers
            let content = String.concat " " (last |> Seq.mapi (sprintf "%d=%d"))
            do! expectRings node content content
            do! node.ExpectContent("default@draft", content)
        })

let tests =
    testList "steps" [ ringByRing; hotfixes; Tier.medium (testList "by hand" [ tenReleases; undo; repeated; leases; busy ]) ]
