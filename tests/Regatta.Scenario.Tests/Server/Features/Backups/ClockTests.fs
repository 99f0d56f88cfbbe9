/// A wrong time of day destroys nothing, and is reported.
module Regatta.Scenario.Tests.ClockTests

open System
open System.IO
open Expecto
open Regatta.Backups
open Regatta.Protocol.V1Ext
open Regatta.Scenario.Tests.BackupTests
open Regatta.Server.Health
open Regatta.Server.Health.Reports
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let private years = TimeSpan.FromDays 3000.

let private schedule =
    onlySimulated "scheduled backups keep their interval and the newest data while the clock jumps" (fun fleet ->
        task {
            let location = fleet.Path "backups"
            let! node = fleet.Leader [ "--backup.storage"; location; "--backup.interval"; "4s"; "--backup.keep"; "2" ]
            let backupCount () = node.Log.Split("was made in").Length

            for jump in [ TimeSpan.FromSeconds 20.; TimeSpan.FromHours 12.; years; -years ] do
                for skew in [ jump; TimeSpan.Zero ] do
                    node.SetClock skew

                    if jump = TimeSpan.FromHours 12. then
                        do! node.Stop()
                        do! node.Start()

                    let! revision = node.Put("a", string skew)
                    let before = backupCount ()
                    do! sleep 13_000.
                    Expect.contains [ 3; 4 ] (backupCount () - before) $"backups in three intervals at {skew}, after {jump}"
                    let! retained = rows location
                    Expect.equal [ for row in retained -> int64 row[2] ] [ revision; revision ] "the kept revisions"
                    do! node.Run "status" |> succeeds
        })

let private undated =
    onlySimulated "a backup from before a follower site has reached its leader site has no age, and is soon replaced" (fun fleet ->
        task {
            let location = fleet.Path "backups"
            let! leader = fleet.Leader()
            let! shop = fleet.Follower(leader, named "shop")
            let! revision = leader.Put("a", "1")
            do! shop.WaitForRevision revision
            do! shop.Stop()
            do! leader.Stop()
            do! shop.Start [ "--backup.storage"; location ]
            do! fleet.WaitForLog "was made in"
            let! metrics = shop.Metrics()
            Expect.isMatch metrics @"regatta_backup_age_seconds\S* \d{1,2}(\.\d+)?\s" "the age, which is the node's uptime"
            do! leader.Start()
            do! leader.Run "status --wait 20s" |> succeeds
            do! sleep 60_000.
            let! listed = rows location
            Expect.equal [ for row in listed -> row[6].StartsWith "20" ] [ false; true ] "which backups have a data time"
        })

let private unfinished =
    testCase "pruning with a clock that is years ahead spares the files of a backup in progress" (fun () ->
        use scratch = new TempDirectory()
        let files = Directory.CreateDirectory(scratch.PathOf "files")

        for name, age in [ "new", TimeSpan.Zero; "old", TimeSpan.FromDays 2.; "misdated", -years ] do
            File.WriteAllText(Path.Combine(files.FullName, name), name)
            File.SetLastWriteTimeUtc(Path.Combine(files.FullName, name), DateTime.UtcNow - age)

        let ahead =
            { new TimeProvider() with
                member _.GetUtcNow() = DateTimeOffset.UtcNow + years }

        use storage = BackupStorageFactory.Open(scratch.Path, "", ahead)
        BackupRepository(storage, ahead).PruneAsync(1, false, Threading.CancellationToken.None).Wait()
        Expect.equal [ for file in files.GetFiles() -> file.Name ] [ "new" ] "files")

let private reported =
    onlySimulated "status and the metric show skew between nodes and between sites, until it is corrected" (fun fleet ->
        task {
            let leaders = fleet.LeaderSite(3, [])
            do! Fleet.Start leaders
            let! shop = fleet.Follower(leaders[0], named "shop")
            let status () = leaders[0].Run "status"
            leaders[2].SetClock years
            shop.SetClock(TimeSpan.FromHours -3.)
            do! untilPrints "node 1 is 3000 days behind that of node 3" status
            do! untilPrints "3 hours behind that of the upstream site" status
            let! metrics = shop.Metrics()
            Expect.isMatch metrics @"regatta_clock_skew_seconds\S* (10799|10800)" "the metric"
            leaders[2].SetClock TimeSpan.Zero
            shop.SetClock(TimeSpan.FromSeconds 50.)
            do! leaders[0].Run "status --wait 20s" |> succeeds
        })

let private slowReplies =
    testCase "a slow reply neither raises, changes nor clears a finding of skew" (fun () ->
        let seconds = ref 0L

        let skew =
            ClockSkewMonitor
                { new TimeProvider() with
                    member _.TimestampFrequency = 1L
                    member _.GetTimestamp() = seconds.Value
                    member _.GetUtcNow() = DateTimeOffset.FromUnixTimeSeconds seconds.Value }

        let behind = "65 seconds behind"

        for offset, outboundDelay, returnDelay, expected in
            [ 0L, 500L, 0L, ""; 0L, 0L, 500L, ""; 65L, 0L, 0L, behind; 65L, 0L, 20L, behind; 65L, 20L, 0L, behind; 0L, 1L, 1L, "" ] do
            let sent = seconds.Value
            seconds.Value <- sent + outboundDelay + returnDelay
            skew.Record(1L, sent, (sent + outboundDelay + offset) * 1000L)
            Expect.equal (string (skew.Describe 1L)) expected $"offset {offset}, delays {outboundDelay} and {returnDelay}")

let private invitation =
    onlySimulated "a join token from a clock that was years ahead is refused" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            leader.SetClock years
            let! token = leader.Run "site invite shop -o simple" |> output
            leader.SetClock TimeSpan.Zero
            let shop = fleet.Site("follower", 1, [ "--join"; token ]).Head
            shop.Launch()
            do! fleet.WaitForLog "the join token is dated in the future"
        })

let private release =
    onlySimulated "a release waits for a site that went silent after its start, although the clock was set back" (fun fleet ->
        task {
            let! leader = fleet.Leader(named "lab")
            let! shop = fleet.Follower(leader, named "shop")
            let releases, plan = Releases.ReleasesClient leader.V1, ReleasePlan()
            plan.Rings.AddRange [ for name in [ "canary"; "world" ] -> RingPlan(Name = name, BakeMs = 3_600_000UL) ]
            plan.Rings[0].Sites.Add "lab"
            let! _ = releases.InitAsync(InitReleasesRequest(Table = "default", Plan = plan), withTestTimeout ())
            do! leader.Run "kv put a 1 -t default@draft" |> succeeds
            let! _ = releases.StartAsync(StartReleaseRequest(Table = "default"), withTestTimeout ())
            do! sleep 20_000.
            do! shop.Stop()
            leader.SetClock(TimeSpan.FromHours -3.)
            let! _ = releases.PromoteAsync(ReleaseStepRequest(Table = "default"), withTestTimeout ())
            let status () = releases.StatusAsync(ReleaseStatusRequest(Table = "default"), withTestTimeout ()).ResponseAsync
            do! eventually "the release waits" (fun current -> (string current).Contains "missing: shop (silent)") status
        })

let tests =
    testList "wrong clocks" [ unfinished; slowReplies; yield! List.map Tier.medium [ schedule; undated; reported; invitation; release ] ]
