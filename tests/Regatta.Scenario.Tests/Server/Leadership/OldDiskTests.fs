/// A leader site on old disks, and the operator's choices.
module Regatta.Scenario.Tests.OldDiskTests

open System
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Scenario.Tests.EdgeTrustTests
open Regatta.Storage.Files
open Regatta.Testing
open Regatta.Testing.Sites

let private promote = "site promote --force --yes"

let private stopAll (site: Node list) =
    task {
        for node in site do
            do! node.Stop()
    }

/// Stops the leader site, and takes its disks back to before a write that the standby site has. Returns that write's revision.
let private rollBack (home: Node list) (standby: Node) (isImage: bool) (lines: string list) =
    task {
        let! _ = home.Head.Put("key", "old")
        do! home.Head.Run "kv put ready 1 --wait-for standby" |> succeeds
        do! stopAll home
        let restore = if isImage then home.Head.ImageDisk() else home.Head.CopyDisk()
        do! Fleet.Start home
        do! runAll home.Head.Run lines
        let! lost = home.Head.Put("key", "newer")
        do! standby.WaitForRevision lost
        do! stopAll home
        restore ()
        return lost
    }

/// Starts the leader site, and runs commands before it reaches the standby site. That is then fenced, unless it is still ahead.
let private fork (leader: Node) (standby: Node list) (lines: string list) =
    task {
        standby |> List.iter _.Link.Close()
        leader.Launch [ "--replication.start-wait"; "100ms" ]
        leader.Link.Close()
        do! leader.WaitForReady()
        do! runAll leader.Run lines
        leader :: standby |> List.iter _.Reconnect()
    }

let private twoSites (fleet: Fleet) (nodes: int) =
    task {
        let home = fleet.LeaderSite(nodes, named "home")
        do! Fleet.Start home
        let! standby = fleet.Follower(home.Head, named "standby")
        do! untilPrints "Healthy: 2 sites" (fun () -> home.Head.Run "status")
        return home, standby
    }

let private choice (name: string, isAtStandby: bool, options: string, expected: string) (nodes: int, isImage: bool) =
    let disks = if isImage then "images" else "copies"

    onlySimulated $"{nodes} nodes on {disks} hold writes despite silence and a restart, until the operator {name}" (fun fleet ->
        task {
            let! home, standby = twoSites fleet nodes
            let! lost = rollBack home standby isImage []

            for _ in 1..2 do
                do! stopAll home
                home |> List.iter _.Launch()
                do! untilPrints "site standby has newer data" (fun () -> home.Head.Run "status")
                standby.Link.Close()

                for node in home do
                    let! refused = node.Run "kv put key refused --timeout 15s"
                    Expect.stringContains refused.Errors "newer data" "the write"

            standby.Reconnect()
            do! untilPrints "site standby answers" (fun () -> home.Head.Run "site promote --force --dry-run")
            do! (if isAtStandby then standby else home.Head).Run(promote + options) |> succeeds

            for node in standby :: home do
                do! untilPrints expected (fun () -> node.Run "kv get key")
                let! next = node.Put("other", "1")
                Expect.isGreaterThan next lost "the next revision"

            do! stopAll home
            do! Fleet.Start home
        })

/// `line` makes a line of the file `refusals` from the standby site's address, as 1.0.0-rc.2 does. `hold` is part of the write's error.
let private storedByRc2 (name: string, line: string -> string, hold: string option) =
    onlySimulated $"an objection in the format of 1.0.0-rc.2 {name}" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 1
            let! _ = rollBack home standby true []
            let leader = home.Head
            let path = IO.Path.Combine(leader.Data, "refusals")
            leader.Launch()
            do! untilPrints "site standby has newer data" (fun () -> leader.Run "status")
            let lines () = if IO.File.Exists path then IO.File.ReadAllLines path |> Array.sort |> List.ofArray else []
            do! until "the objection is stored" (fun () -> Task.FromResult(lines().Length = 2))
            do! leader.Stop()
            let address = lines().Head.Split(' ')[0]
            Expect.equal (lines ()) [ $"{address} is ahead in epoch 0"; "site standby is ahead in epoch 0" ] "the stored lines"

            MirroredFile.Write(path, Text.Encoding.UTF8.GetBytes(line address))
            do! standby.Stop()

            match hold with
            | Some reason ->
                leader.Launch()
                do! untilPrints reason (fun () -> leader.Run "status")
                let! refused = leader.Run "kv put key refused --timeout 15s"
                Expect.stringContains refused.Errors reason "the write"
                Expect.contains (lines ()) (line address) "the file"
            | None ->
                do! Fleet.Start home
                do! leader.Run "kv put key accepted" |> succeeds
        })

let private noFork =
    onlySimulated "a site that holds writes changes nothing, for any API, a new site or tables.names, so it can catch up" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 1
            let! _ = rollBack home standby false [ "table create a"; "table create b"; "kv put key kept -t b --wait-for standby" ]
            let leader = home.Head
            leader.Launch [ "--etcd.listen"; $"{leader.Ports.Etcd}=b" ]
            do! untilPrints "site standby has newer data" (fun () -> leader.Run "status")
            fleet.FollowerSite(home, 1, named "new").Head.Launch()

            let put = Etcd.KV.KVClient(leader.Etcd).PutAsync(Etcd.PutRequest(Key = Google.Protobuf.ByteString.CopyFromUtf8 "key"))
            do! expectStatus StatusCode.Unavailable "etcd's put" put.ResponseAsync

            for line in [ "lease grant 60s"; "table create c"; "site promote" ] do
                let! refused = leader.Run line
                Expect.stringContains refused.Errors "newer data" line

            do! leader.Run promote |> succeeds
            do! untilPrints "kept" (fun () -> leader.Run "kv get key -t b")
        })

let private configuredTable =
    onlySimulated "a leader site creates a configured table after it has asked the other sites, and before it is ready" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 1
            do! stopAll (standby :: home)
            do! home.Head.Start [ "--etcd.listen"; $"{home.Head.Ports.Etcd}=added" ]
            do! home.Head.Run "kv put key 1 -t added" |> succeeds
        })

let private readOther (node: Node) () =
    task {
        let! outcome = node.Run "kv get key -t other --consistency local --timeout 1s"
        Expect.isFalse (outcome.Output.Contains "secret") "the lost table's value"
        return outcome
    }

/// Of three nodes, one is down while the lost table exists, so it never learns that name.
let private reusedId (nodes: int) =
    onlySimulated
        $"{nodes} follower nodes never serve a lost table's keys under a name that has reused its id, also after a restart"
        (fun fleet ->
            task {
                let home = fleet.LeaderSite(1, named "home")
                let standby = fleet.FollowerSite(home, nodes, named "standby")
                do! Fleet.Start(home @ standby)
                do! untilPrints "Healthy: 2 sites" (fun () -> home.Head.Run "status")
                do! stopAll (List.skip (min nodes 2) standby)
                let! _ = rollBack home standby.Head true [ "table create lost"; "kv put key secret -t lost --wait-for standby" ]
                do! fork home.Head standby [ "kv put key 1"; "table create other"; "kv put key public -t other" ]
                do! untilPrints "site promote --force --dry-run" (fun () -> home.Head.Run "status")
                standby.Head.BlockBarriers("lost", TimeSpan.FromSeconds 8.)
                do! home.Head.Run promote |> succeeds

                do! untilPrints "has not been replicated" (readOther standby.Head)
                home.Head.Link.Close()
                do! stopAll standby
                standby |> List.iter _.Launch()

                for node in standby do
                    do! untilPrints "has not been replicated" (readOther node)

                do! untilPrints "--give-up-tables other" (fun () -> standby.Head.Run $"{promote} --dry-run --skip-sites home")
                home.Head.Reconnect()

                for node in standby do
                    do! untilPrints "public" (readOther node)
            })

let private reusedAndReplaced =
    onlySimulated "a follower site does not serve a lost table while it fetches the replacement of the one that had its id" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 1
            let! _ = rollBack home standby true [ "table create lost"; "kv put key secret -t lost --wait-for standby" ]
            IO.File.WriteAllText(fleet.Path "new.jsonl", """{"key":"key","value":"public"}""")
            let import = $"""import {fleet.Path "new.jsonl"} -t other --replace --yes"""
            do! fork home.Head [ standby ] [ "kv put key 1"; "table create other"; import ]
            do! untilPrints "site promote --force --dry-run" (fun () -> home.Head.Run "status")
            home.Head.Link.Delay(TimeSpan.FromMilliseconds 300.)
            do! home.Head.Run promote |> succeeds
            do! untilPrints "public" (readOther standby)
        })

let private leaderlessAtStart =
    onlySimulated "a leader site on images holds writes while it cannot compare a table with a site that has answered" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 1
            let! _ = rollBack home standby true []
            standby.Link.Close()
            home.Head.Launch()
            do! untilPrints "standby" (fun () -> home.Head.Run "kv put key refused --timeout 1s")
            home.Head.BlockBarriers("default", TimeSpan.FromSeconds 15.)
            standby.Reconnect()
            let! refused = home.Head.Run "kv put key refused --timeout 30s"
            Expect.stringContains refused.Errors "newer data" "the write"
        })

let private pausedAtStart =
    onlySimulated "a leader site on images that is paused while it asks the other sites still holds writes" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 1
            let! _ = rollBack home standby true []
            standby.Link.Close()
            home.Head.Launch()
            do! untilPrints "standby" (fun () -> home.Head.Run "kv put key refused --timeout 1s")
            home.Head.Freeze()
            do! sleep 15_000.
            standby.Reconnect()
            home.Head.Unfreeze()
            let! refused = home.Head.Run "kv put key refused --timeout 15s"
            Expect.stringContains refused.Errors "newer data" "the write"
        })

let private pausedInPromotion =
    onlySimulated "a forced promotion that is paused while it asks the other sites still fetches their writes" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 1
            let! _ = rollBack home standby true []
            home.Head.Launch()
            do! untilPrints "site standby has newer data" (fun () -> home.Head.Run "status")
            standby.Link.Delay(TimeSpan.FromMilliseconds 300.)
            standby.Freeze()
            let promotion = V1Ext.Site.SiteClient(home.Head.V1).PromoteAsync(V1Ext.PromoteRequest(Force = true), withTestTimeout ())
            do! sleep 100.
            home.Head.Freeze()
            do! sleep 5_000.
            [ home.Head; standby ] |> List.iter _.Unfreeze()
            let! _ = promotion
            let! value = home.Head.Run "kv get key" |> output
            Expect.stringContains value "newer" "the value"
        })

let private unopenedTable =
    onlySimulated "a node on an image that cannot open the table in which another site is ahead does not end its peers' hold" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 3
            let! _ = rollBack home standby true []
            standby.Link.Close()
            home |> List.iter _.Launch()
            do! untilPrints "old" (fun () -> home.Head.Run "kv get key --consistency local")
            home.Head.DestroyTable "default"
            do! stopAll home
            standby.Reconnect()
            home |> List.iter _.Launch()

            for node in home do
                do! untilPrints "default" (fun () -> node.Run "table list")
                let! refused = node.Run "table create refused --timeout 15s"
                Expect.stringContains refused.Errors "newer data" "a write"
        })

let private conflictingPlan =
    onlySimulated "the dry run of a forced promotion refuses a catch-up from a conflicting history, as the promotion does" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 1
            let! _ = rollBack home standby true []
            do! fork home.Head [ standby ] [ "kv put key 1"; "kv put key 2" ]
            do! untilPrints "regatta table adopt default" (fun () -> standby.Run $"{promote} --dry-run")
            do! standby.Run $"{promote} --dry-run --skip-sites home" |> succeeds
        })

/// `isNoticed`: the standby site tells the second recovery of the first one before it promotes itself.
let private secondRecovery (isNoticed: bool) =
    let moment = if isNoticed then "at once" else "after it has waited for a silent standby"

    onlySimulated $"a site that is recovered twice from one disk, and hears of that {moment}, is told how to lead again" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 1
            do! stopAll home
            let restore = home.Head.CopyDisk()
            do! home.Head.Recover()
            do! home.Head.Start()
            do! home.Head.Run "kv put key first --wait-for standby" |> succeeds
            do! stopAll (if isNoticed then home else standby :: home)
            restore ()
            do! sleep 1_000.
            do! home.Head.Recover()
            home.Head.Launch()

            if not isNoticed then
                do! untilPrints "the writes of site standby" (fun () -> home.Head.Run "status")
                standby.Launch()

            do! untilPrints "recovered from a disk that is older than the last leader site" (fun () -> home.Head.Run "status")
            do! home.Head.Run promote |> succeeds
            do! untilPrints "first" (fun () -> home.Head.Run "kv get key")
        })

let private wrongClock =
    onlySimulated "a site on a copy holds writes until its clock is plausible" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            do! leader.Stop()
            let restore = leader.CopyDisk()
            restore ()
            leader.ClockSkew <- now().AddYears(2025 - now().Year) - now ()
            leader.Launch()
            do! untilPrints "clock shows the year 2025" (fun () -> leader.Run "status")
            leader.SetClock TimeSpan.Zero
            let! revision = leader.Put("key", "value")
            Expect.isGreaterThan revision 1_000_000_000_000L "the revision after the break"
        })

let private repeatedElsewhere =
    onlySimulated "a forced promotion that has ended a conflict does nothing when it is repeated at another node" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 3
            let! _ = rollBack home standby false [ "table create lost"; "kv put key 1 -t lost --wait-for standby" ]
            home |> List.iter _.Launch()

            for node in home do
                do! untilPrints "site promote --force --dry-run" (fun () -> node.Run "status")

            do! home.Head.Run $"{promote} --skip-sites standby" |> succeeds
            let! _ = home[1].Put("key", "later")
            let! repeated = home[1].Run promote
            Expect.stringContains repeated.Errors "nothing was changed" "a second run"
        })

let private ownPromotion =
    onlySimulated "a site on a copy from before its own forced promotion uses no revision twice" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 1
            do! standby.Stop()
            let restore = standby.CopyDisk()
            do! standby.Start()
            do! runAll standby.Run [ promote; "kv put key newer --wait-for home" ]
            do! stopAll home
            let! lost = standby.Put("other", "lost")
            do! standby.Stop()
            restore ()
            do! Fleet.Start home
            standby.Launch()
            do! untilPrints "older than its own promotion" (fun () -> standby.Run "status")
            do! untilPrints "site home answers" (fun () -> standby.Run $"{promote} --dry-run")
            do! standby.Run promote |> succeeds
            let! next = standby.Put("other", "1")
            Expect.isGreaterThan next lost "the next revision"
            do! untilPrints "newer" (fun () -> standby.Run "kv get key")
        })

let private ownPlannedPromotion =
    onlySimulated "a site on an image from before its own planned promotion holds writes when it pulls that again" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 1
            let! third = fleet.Follower(home.Head, named "third")
            do! untilPrints "Healthy: 3 sites" (fun () -> standby.Run "status")
            do! standby.Stop()
            let restore = standby.ImageDisk()
            do! standby.Start()
            do! runAll standby.Run [ "status --wait 30s"; "site promote"; "kv put key old --wait-for third" ]
            do! stopAll home
            do! standby.Run "kv put key newer --wait-for third" |> succeeds
            do! stopAll [ standby; third ]
            restore ()
            do! standby.Start()
            standby.Link.Close()
            do! Fleet.Start(third :: home)
            do! untilPrints "has newer data" (fun () -> standby.Run "status")
            do! standby.Run promote |> succeeds
            do! untilPrints "newer" (fun () -> standby.Run "kv get key")
        })

/// Starts a node, and waits until it no longer counts as a copy.
let private startFromCopy (node: Node) =
    task {
        do! node.Start()
        do! eventually "the node forgets the copy" not (fun () -> task { return IO.File.Exists(IO.Path.Combine(node.Data, "restored")) })
    }

let private replayAfterReplacedLeader =
    onlySimulated "a copy that has followed a replaced leader site reuses no revision when it pulls its own promotion" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 1
            let! third = fleet.Follower(home.Head, named "third")
            do! untilPrints "Healthy: 3 sites" (fun () -> standby.Run "status")
            do! third.Stop()
            let restore = third.CopyDisk()
            do! third.Start()
            do! stopAll home
            do! runAll standby.Run [ promote; "kv put key old --wait-for third" ]
            do! third.Run "site promote" |> succeeds
            do! standby.Stop()
            let! lost = third.Put("key", "lost")
            do! third.Stop()
            restore ()

            do! Fleet.Start home
            do! startFromCopy third
            do! standby.Start()
            do! untilPrints "old" (fun () -> third.Run "kv get key")
            let! next = third.Put("key", "next")
            Expect.isGreaterThan next lost "the next revision"
        })

let private replayAfterSilence =
    onlySimulated "a copy that has led alone reuses no revision when it pulls a later promotion of its own" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 1
            let leader = home.Head
            do! leader.Stop()
            let restore = leader.CopyDisk()
            do! leader.Start()
            do! runAll standby.Run [ "status --wait 30s"; "site promote"; "table create later"; "kv put key old -t later --wait-for home" ]
            do! leader.Run "site promote" |> succeeds
            do! standby.Stop()
            let put value = leader.Run $"kv put key {value} -t later --timeout 60s -o json" |> output
            let revisionOf (json: string) = Text.Json.JsonDocument.Parse(json).RootElement.GetProperty("revision").GetInt64()
            let! lost = put "lost"
            do! leader.Stop()
            restore ()

            do! startFromCopy leader
            do! standby.Start()
            do! untilPrints "old" (fun () -> leader.Run "kv get key -t later")
            let! next = put "next"
            Expect.isGreaterThan (revisionOf next) (revisionOf lost) "the next revision"
        })

let private replayAtFormerLeader =
    onlySimulated "a copy that has led alone saves its writes as surplus when it pulls its own handover" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 1
            let leader = home.Head
            let! _ = leader.Put("key", "old")
            do! leader.Stop()
            let restore = leader.CopyDisk()
            do! leader.Start()
            do! runAll standby.Run [ "status --wait 30s"; "site promote"; "kv put key newer --wait-for home" ]
            do! stopAll [ standby; leader ]
            restore ()

            do! startFromCopy leader
            let! _ = leader.Put("lost", "acknowledged")
            // The successor registers the copy id before the node has pulled the catalogue.
            leader.BlockBarriers("catalogue", TimeSpan.FromSeconds 15.)
            do! standby.Start()
            do! untilPrints "newer" (fun () -> leader.Run "kv get key")
            let! surplus = leader.Run "site surplus" |> output
            Expect.stringContains surplus "acknowledged" "the surplus"
        })

let private copyIdPath (node: Node) = IO.Path.Combine(node.Data, "copy-id")

let private restartWithEmptyDisk (node: Node) =
    task {
        do! node.Stop()
        node.Simulated.ReplaceDisk()
        do! node.Start()
    }

/// Restores all nodes from new copies, and waits until they have registered their copy ids.
let private restoreAll (site: Node list) =
    task {
        do! stopAll site
        site.Head.CopyDisk () ()
        do! Task.WhenAll [| for node in site -> startFromCopy node :> Task |]
    }

/// Three nodes lose two handovers and a write. `restart` starts them again, and returns the one that then takes the next write.
let private replayAtOtherNode (name: string) (restart: Node list -> byte array -> Task<Node>) =
    onlySimulated $"{name} reuses no revision when its restored site pulls a later promotion of its own" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 3
            do! restoreAll home
            let formerId = IO.File.ReadAllBytes(copyIdPath home[2])
            do! stopAll home
            let restore = home.Head.CopyDisk()
            do! Fleet.Start home
            do! runAll standby.Run [ "status --wait 30s"; "site promote"; "table create later"; "kv put key old -t later --wait-for home" ]
            do! home.Head.Run "site promote" |> succeeds
            do! standby.Stop()
            let put (node: Node) value = node.Run $"kv put key {value} -t later --timeout 60s -o json" |> output
            let revisionOf (json: string) = Text.Json.JsonDocument.Parse(json).RootElement.GetProperty("revision").GetInt64()
            let! lost = put home.Head "lost"
            do! stopAll home
            restore ()

            let! writer = restart home formerId
            do! standby.Start()
            do! untilPrints "old" (fun () -> writer.Run "kv get key -t later --consistency local")
            let! early = writer.Run "kv put key next -t later --timeout 10s -o json"
            home |> List.iter _.SetClock(TimeSpan.Zero)
            let! next = if early.Code = 0 then Task.FromResult early.Output else put writer "next"
            Expect.isGreaterThan (revisionOf next) (revisionOf lost) "the next revision"
        })

/// The copies' clocks then keep them from making the break, so that the third node is not just faster.
let private startBesideCopies (prepare: Node -> unit) (site: Node list) =
    task {
        let copies, third = List.take 2 site, site[2]
        do! Task.WhenAll [| for node in copies -> startFromCopy node :> Task |]
        third.Simulated.ReplaceDisk()
        prepare third
        do! third.Start()
        copies |> List.iter _.SetClock(now().AddYears(2025 - now().Year) - now ())
        return third
    }

let private replayAtEmptyDisk = replayAtOtherNode "a node with an empty disk" (fun site _ -> startBesideCopies ignore site)

let private replayAtFormerCopy =
    replayAtOtherNode "a node with the copy id of an earlier restore" (fun site formerId ->
        startBesideCopies (fun node -> MirroredFile.Write(copyIdPath node, formerId)) site)

let private replayAfterReplacedDisks =
    replayAtOtherNode "a node that has replaced the last copy" (fun site _ ->
        task {
            do! Task.WhenAll [| for node in site -> startFromCopy node :> Task |]

            for node in site do
                do! restartWithEmptyDisk node

            return site.Head
        })

let private emptyDiskAfterHandover =
    onlySimulated "an empty disk in a site that was restored and then promoted breaks no history" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 3
            do! restoreAll home
            do! runAll standby.Run [ "status --wait 30s"; "site promote"; "kv put key 1 --wait-for home" ]
            do! home.Head.Run "site promote" |> succeeds
            let! before = home.Head.Put("key", "2")

            for node in home do
                do! restartWithEmptyDisk node

            do! runAll standby.Run [ "status --wait 30s"; "site promote"; "kv put key 3 --wait-for home" ]
            do! home.Head.Run "site promote" |> succeeds
            let! after = home.Head.Put("key", "4")
            Expect.isLessThan after (before + 10L) "the next revision"
        })

let private inheritedCopyId =
    onRealNodes "a node with an empty disk, or one that discards its copy, takes over a peer's copy id" (fun fleet ->
        task {
            let site = fleet.LeaderSite(3, [])
            let node = site[2]
            do! Fleet.Start site

            let restoreSite () =
                task {
                    do! stopAll site
                    site |> List.iter (fun one -> one.CopyDisk () ())
                    do! Fleet.Start site
                    do! node.Stop()
                }

            let idOf (one: Node) = if IO.File.Exists(copyIdPath one) then IO.File.ReadAllText(copyIdPath one) else ""
            let hasPeersId () = Task.FromResult(idOf node <> "" && List.contains (idOf node) [ idOf site[0]; idOf site[1] ])
            do! restoreSite ()
            let restoreEarlierCopy = node.CopyDisk()
            do! node.Start()
            do! restoreSite ()

            for replaceDisk in [ restoreEarlierCopy; (fun () -> IO.Directory.Delete(node.Data, true)) ] do
                replaceDisk ()
                do! node.Start()
                do! until "the node has a peer's copy id" hasPeersId
                do! node.Stop()
        })

/// The node records of a catalogue from 1.0.0-rc.2 have no copy id. These calls store such records.
let private unregisteredIds =
    onlySimulated "a restored site whose catalogue lacks its copy ids completes a handover" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 3
            do! restoreAll home
            do! standby.Run "status --wait 30s" |> succeeds
            use channel = dial home.Head.Ports.Replication None
            let metadata = Replication.Metadata.MetadataClient channel.Current.Invoker
            let! tables = metadata.GetAsync(Replication.MetadataRequest(), withTestTimeout ())
            let! answer = metadata.MeetAsync(Replication.Meeting(HistoryId = tables.HistoryId), withTestTimeout ())

            for id in 2..3 do
                let node = Replication.SiteNode(answer.Node, NodeId = uint64 id, Address = home[id - 1].ReplicationAddress, CopyId = 0UL)
                node.ProcessId <- 0UL
                let! _ = metadata.MeetAsync(Replication.Meeting(HistoryId = tables.HistoryId, Node = node), withTestTimeout ())
                ()

            do! runAll standby.Run [ "site promote --timeout 30s"; "kv put key 1 --timeout 30s" ]
        })

let private tableOfOwnEpoch (isImage: bool) =
    let disks = if isImage then "an image" else "a copy"

    onlySimulated $"a site on {disks} from before its promotion holds writes for a table that it has not opened yet" (fun fleet ->
        task {
            let! _, standby = twoSites fleet 1
            do! standby.Stop()
            let restore = if isImage then standby.ImageDisk() else standby.CopyDisk()
            do! standby.Start()

            do!
                runAll
                    standby.Run
                    [ "status --wait 30s"; "site promote"; "table create later"; "kv put key kept -t later --wait-for home" ]

            do! standby.Stop()
            restore ()

            standby.Simulated.DiskDelay <- TimeSpan.FromSeconds 1.
            standby.Launch()
            do! untilPrints "site home has newer data" (fun () -> standby.Run "status")
            standby.Simulated.DiskDelay <- TimeSpan.Zero
            do! standby.Run promote |> succeeds
            do! untilPrints "kept" (fun () -> standby.Run "kv get key -t later")
        })

let private newHandover (nodes: int) =
    onlySimulated $"a new planned promotion of {nodes} nodes that have started from copies breaks no history" (fun fleet ->
        task {
            let! home, standby = twoSites fleet nodes
            do! stopAll home
            let restores = [ for node in home -> node.CopyDisk() ]
            restores |> List.iter (fun restore -> restore ())
            do! Fleet.Start home
            do! home.Head.Run "kv put key 1 --wait-for standby" |> succeeds
            do! runAll standby.Run [ "status --wait 30s"; "site promote"; "kv put key 2 --wait-for home" ]
            let! before = standby.Put("key", "3")
            do! home.Head.Run "site promote" |> succeeds
            do! stopAll home
            do! Fleet.Start home
            let! after = home.Head.Put("key", "4")
            Expect.isLessThan after (before + 10L) "the next revision"
        })

let private lastSite =
    onlySimulated "a promoted site that has forgotten all others makes one break for a copy, not one at each start" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 1
            do! runAll standby.Run [ "status --wait 30s"; "site promote" ]
            do! stopAll home
            do! standby.Run "site forget home --force --yes" |> succeeds
            do! standby.Stop()
            let restore = standby.CopyDisk()
            restore ()
            do! startFromCopy standby
            let! before = standby.Put("key", "1")
            do! standby.Stop()
            do! standby.Start()
            let! after = standby.Put("key", "2")
            Expect.equal after (before + 1L) "the revision after a restart"
        })

let private rebuilt =
    onlySimulated "a leader site is healthy after a start, although the lost nodes of a rebuilt site never answer" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 1
            do! standby.Stop()
            let! _ = fleet.Follower(home.Head, named "standby")
            do! untilPrints "Healthy: 2 sites" (fun () -> home.Head.Run "status")
            do! stopAll home
            do! home.Head.Start()
            do! untilPrints "Healthy" (fun () -> home.Head.Run "status")
        })

let private untrusted =
    onlySimulated "a site without the right 'promote' holds no writes, although it has newer data" (fun fleet ->
        task {
            let! ca, home, standby, _ = threeSites fleet "edge" []
            do! stopAll [ standby; home ]
            let restore = home.CopyDisk()
            do! home.Start()
            do! ca.RunAsRoot home "kv put tea newer --wait-for edge" |> succeeds
            do! home.Stop()
            restore ()
            do! home.Start()
            do! ca.RunAsRoot home "kv put tea 4" |> succeeds
        })

/// The first rule grants nothing to the leader site itself.
let private withoutFollowRight (restartsStandby: bool) =
    let moment = if restartsStandby then ", and the standby site has restarted" else ""

    onlySimulated $"a leader site on images holds writes although it lacks the right 'follow'{moment}" (fun fleet ->
        task {
            let! ca, home, standby, _ = threeSites fleet "edge" [ "access revoke home *" ]
            do! home.Stop()
            let restore = home.ImageDisk()
            do! home.Start()
            do! ca.RunAsRoot home "kv put tea newer --wait-for standby" |> succeeds
            do! home.Stop()
            restore ()

            if restartsStandby then
                do! standby.Stop()
                do! standby.Start()

            home.Launch()
            do! untilPrints "3" (fun () -> ca.RunAsRoot home "kv get tea --consistency local")
            let! refused = ca.RunAsRoot home "kv put tea 4 --timeout 15s"
            Expect.stringContains refused.Errors "newer data" "the write"
        })

let private refusedInventory =
    onlySimulated "a leader site on images holds writes if a standby site refuses to list its revisions" (fun fleet ->
        task {
            let! ca, home, _, _ = threeSites fleet "edge" []
            do! home.Stop()
            let restoreDisk = home.ImageDisk()
            let certificate = ca.Rekey("home", "former")
            do! home.Start()
            do! ca.RunAsRoot home $"access revoke --certificate {certificate} *" |> succeeds
            // A site that has the new table has also received the revocation.
            do! runAll (ca.RunAsRoot home) [ "table create later"; "kv put tea newer -t later --wait-for standby" ]
            do! home.Stop()
            restoreDisk ()
            ca.RestoreKey("home", "former")

            // The simulator has no TLS handshake in which the standby site could refuse to call the revoked key.
            home.Launch()
            home.Link.Close()
            do! untilPrints "3" (fun () -> ca.RunAsRoot home "kv get tea --consistency local")
            let! refused = ca.RunAsRoot home "kv put tea 4 --timeout 15s"
            Expect.stringContains refused.Errors "site standby may have been promoted, or have newer data: it refuses to list" "the write"
        })

let private inventoryRights =
    onlySimulated "only the leader site lists another site's revisions without the right 'follow'" (fun fleet ->
        task {
            let! ca, home, standby, _ = threeSites fleet "edge" [ "access revoke home *" ]
            use follower = ca.Dial("standby", home.Ports.Replication)
            let metadata = Replication.Metadata.MetadataClient follower.Current.Invoker
            let! tables = metadata.GetAsync(Replication.MetadataRequest(), withTestTimeout ())
            let! leader = metadata.InventoryAsync(Replication.InventoryRequest(HistoryId = tables.HistoryId), withTestTimeout ())

            let listAs (name: string) (site: Google.Protobuf.ByteString) =
                task {
                    use caller = ca.Dial(name, standby.Ports.Replication)
                    let request = Replication.InventoryRequest(HistoryId = tables.HistoryId, LeaderSite = site)
                    let call = Replication.Metadata.MetadataClient(caller.Current.Invoker).InventoryAsync(request, withTestTimeout ())
                    return! statusOf call.ResponseAsync
                }

            for name, site, expected in
                [ "home", leader.Node.Site, StatusCode.OK
                  "home", Google.Protobuf.ByteString.Empty, StatusCode.PermissionDenied
                  "thief", leader.Node.Site, StatusCode.PermissionDenied ] do
                let! status = listAs name site
                Expect.equal status expected $"the call of {name} with an id of {site.Length} bytes"

            do! home.Stop()
            let certificate = ca.Rekey("home", "former")
            do! home.Start()
            do! ca.RunAsRoot home $"access revoke --certificate {certificate} *" |> succeeds
            do! eventually "the revoked key is refused" ((=) StatusCode.PermissionDenied) (fun () -> listAs "former" leader.Node.Site)
        })

let private secondIncident (options: string) (restarts: bool) =
    let moment = if restarts then " right after a start" else ""

    onlySimulated $"`{promote}{options}`{moment} also repairs a second incident, and does nothing when repeated" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 1

            for _ in 1..2 do
                let! _ = rollBack home standby false [ "table create lost"; "kv put key 1 -t lost --wait-for standby" ]
                do! home.Head.StartUnawareOf [ standby ]
                do! untilPrints "site promote --force --dry-run" (fun () -> home.Head.Run "status")

                // The node then has no report of the conflict yet.
                if restarts then
                    do! stopAll home
                    do! Fleet.Start home

                do! home.Head.Run(promote + options) |> succeeds
                let! repeated = home.Head.Run(promote + options)
                Expect.stringContains repeated.Errors "nothing was changed" "a second run"
                do! untilPrints "old" (fun () -> standby.Run "kv get key")
        })

let private fenced =
    onlySimulated "a plain restart holds no writes for a site that an earlier restore has fenced" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 1
            let! _ = rollBack home standby false [ "table create a"; "table create b"; "kv put key 1 -t b --wait-for standby" ]
            do! home.Head.StartUnawareOf [ standby ]
            let! before = home.Head.Put("key", "later")
            do! stopAll home
            do! Fleet.Start home
            let! after = home.Head.Put("key", "latest")
            Expect.equal after (before + 1L) "there is no further break"
        })

let private rivals (knowsFirst: bool) =
    let name =
        if knowsFirst then
            "are not reported as rivals if one knew of the other"
        else
            "that did not know of each other are reported"

    onlySimulated $"two forced promotions {name}" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 1
            let! fast = fleet.Follower(home.Head, named "fast")
            do! untilPrints "Healthy: 3 sites" (fun () -> standby.Run "status")
            do! stopAll home
            if knowsFirst then do! runAll standby.Run [ promote; "kv put key 1 --wait-for fast" ]
            [ standby; fast ] |> List.iter _.Link.Close()
            fast.SetClock(TimeSpan.FromHours 1.)
            do! fast.Run promote |> succeeds
            do! runAll standby.Run [ promote; "kv put key later" ]
            [ standby; fast ] |> List.iter _.Reconnect()
            do! untilPrints "discarded when another site was promoted" (fun () -> fast.Run "status")
            let! status = fast.Run "status"
            Expect.equal (status.Output.Contains "site fast were promoted without knowing of each other") (not knowsFirst) status.Output
        })

let tests =
    [ for decision in
          [ "promotes the standby site", true, "", "newer"
            "lets the site catch up", false, "", "newer"
            "discards the newer writes", false, " --skip-sites standby", "old" ] do
          yield! List.map (choice decision) [ 1, true; 3, false ]
      storedByRc2 ("holds writes if a silent site was ahead", sprintf "%s is ahead in epoch 0", Some "newer data")
      storedByRc2 ("holds writes if a silent site has refused", id, Some "objected before this node restarted")
      storedByRc2 ("is void if it names another epoch", sprintf "%s is ahead in epoch 7", None)
      noFork
      configuredTable
      reusedId 1
      reusedId 3
      reusedAndReplaced
      leaderlessAtStart
      pausedAtStart
      pausedInPromotion
      unopenedTable
      conflictingPlan
      secondRecovery true
      secondRecovery false
      wrongClock
      repeatedElsewhere
      ownPromotion
      ownPlannedPromotion
      replayAfterReplacedLeader
      replayAfterSilence
      replayAtFormerLeader
      replayAtEmptyDisk
      replayAtFormerCopy
      replayAfterReplacedDisks
      emptyDiskAfterHandover
      inheritedCopyId
      unregisteredIds
      tableOfOwnEpoch true
      tableOfOwnEpoch false
      newHandover 1
      newHandover 3
      lastSite
      rebuilt
      untrusted
      withoutFollowRight false
      withoutFollowRight true
      refusedInventory
      inventoryRights
      secondIncident "" false
      secondIncident "" true
      secondIncident " --bump-revision 1" false
      fenced
      rivals true
      rivals false ]
    |> List.map Tier.medium
    |> testList "old disks"
