/// Tests of a follower site and a leader site of three processes each, with faults of both and of the links between them.
module Regatta.EndToEnd.Tests.FollowerSiteTests

open System
open System.Diagnostics
open System.IO
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol.V1
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let private size = { Workers = 6; KeysPerWorker = 6; MaxValueBytes = 400 }

type private Fault =
    /// The follower site's node that pulls the table.
    | KillPuller
    | KillFollowers
    | KillLeaderNode
    /// Transfers the group's leadership at the follower site, and with it the pulling.
    | MovePuller
    /// Breaks all links; the next connections break after some bytes.
    | CutLinks
    /// Disconnects the sites until the leader site has compacted the follower site's next revision.
    | LeaveBehind

/// Mostly disconnections, which are quick.
let private logFaults =
    [ KillPuller; KillLeaderNode; MovePuller; CutLinks; CutLinks; CutLinks; CutLinks; KillPuller; CutLinks ]

/// Faults after a long disconnection occur while a snapshot is fetched.
let private snapshotFaults = [ KillPuller; CutLinks; KillLeaderNode; CutLinks; MovePuller; KillFollowers; CutLinks ]

let private randomDelay (random: Random) (maxMs: int) =
    Task.Delay(TimeSpan.FromMilliseconds(float (random.Next maxMs)), TimeProvider.System)

let private killAndRestart (site: Site) (random: Random) (nodes: int list) =
    task {
        do! site.Kill nodes
        do! randomDelay random 500

        for index in nodes do
            site.Start index
    }

let private injectFault (sites: TwoSites) (random: Random) fault =
    task {
        match fault with
        | KillPuller ->
            let! puller = sites.Follower.Leader()
            do! killAndRestart sites.Follower random [ puller ]
        | KillFollowers -> do! killAndRestart sites.Follower random Site.All
        | KillLeaderNode -> do! killAndRestart sites.Leader random [ random.Next 3 ]
        | MovePuller ->
            let! puller = sites.Follower.Leader()
            let target = List.item (random.Next 2) (Site.Except puller)

            try
                let! _ = sites.Follower.Clients[puller].MoveLeader(target + 1)
                ()
            with :? RpcException ->
                // The node is being killed, or does not take it.
                ()
        | CutLinks ->
            for link in sites.Links do
                link.CutAtRandom(random, 30_000)
                link.ResetConnections()

            do! randomDelay random 300

            for link in sites.Links do
                link.CutAfter None
                link.ResetConnections()
        | LeaveBehind ->
            // Otherwise it would need another snapshot while it still fetches one.
            if random.Next 3 > 0 then do! sites.Until Follows
            sites.Disconnect()
            do! sites.Until IsLeftBehind
            sites.Reconnect()

        do! randomDelay random 200
    }

/// Injects faults under load, repeatedly. After each repetition both sites must reach the same history. `before`: how many revisions of the
/// histories are compared.
let private faultScheduleTest description options (rounds: int) before (faultsOf: int -> Random -> Fault list) =
    task {
        use sites = new TwoSites(options)
        let random = Random Seed.current
        do! sites.Leader.StartAll()
        do! sites.Follower.StartAll()
        let load = SiteLoad(sites.Leader, size, 2)
        let mutable count = 0
        let mutable longest = TimeSpan.Zero

        for number in 1..rounds do
            let faults = faultsOf number random
            do! load.Begin 50

            for fault in faults do
                do! injectFault sites random fault
                count <- count + 1
                // Find the puller now: it may be another one at the end.
                sites.InstalledSnapshots |> ignore

            do! sites.Leader.WaitUntilReady()
            do! sites.Follower.WaitUntilReady()
            do! load.WaitForWrites 50
            do! load.StopAndVerify $"after %A{faults}"
            let! time = sites.Converge(random, before)
            longest <- max longest time
            let states = sites.InstalledSnapshots

            if number % 10 = 0 then
                printfn $"%s{description}, after {number} of {rounds} rounds with seed {Seed.current}: {count} faults, {states} snapshots"

        Report.record
            $"%s{description}: {count} faults, {sites.InstalledSnapshots} snapshots installed at least, converged {rounds} times with equal histories and data on all six nodes, within {longest.TotalSeconds:f2} s; {load.Summary}"

        return sites.InstalledSnapshots
    }

let private shuffled (random: Random) faults =
    let faults = Array.ofList faults
    random.Shuffle faults
    List.ofArray faults

let private survives =
    taskCase
        "of three nodes converges, with every revision once and in order, while its puller and the leader site's nodes are killed and its links are cut"
        (fun () ->
            task {
                let faults number random = shuffled random (if number % 3 = 0 then KillFollowers :: logFaults else logFaults)
                let! _ = faultScheduleTest "follower site of three" [] (Scale.pick 1 112) Int64.MaxValue faults
                ()
            })

let private returns =
    longTaskCase "of three nodes that repeatedly needs snapshots converges while its nodes are killed and its links are cut" (fun () ->
        task {
            let faults _ random = shuffled random snapshotFaults |> List.collect (fun fault -> [ LeaveBehind; fault ])
            let rounds = Scale.pick 1 10
            // Compares the histories at the revisions that the leader site still has.
            let! states = faultScheduleTest "follower site of three, left behind" [ "--changelog.max-count"; "100" ] rounds 50L faults
            Expect.isGreaterThanOrEqual states rounds "snapshots that replaced the table's state"
        })

let private until (follower: Client) state =
    task {
        let mutable isReached = false

        while not isReached do
            let! following = follower.Following()
            isReached <- following.State = state
            if not isReached then do! Task.Delay(Readers.retryDelay, TimeProvider.System)
    }

let private adopts =
    taskCase
        "of three nodes is fenced after its leader site was restored from an older backup, and adopts its state when requested at any node"
        (fun () ->
            task {
                use sites = new TwoSites([])
                let copyTo suffix (path: string) = Machine.runOrFail "cp" [ "-a"; path; path + suffix ] |> ignore

                let put number =
                    task {
                        let! _ = sites.Leader.Clients[0].Put($"key{number}", $"{number}")
                        ()
                    }

                do! sites.Leader.StartAll()
                do! sites.Follower.StartAll()
                do! put 1
                do! sites.WithLeaderSiteDown(List.iter (copyTo "-then"))
                do! put 2
                let! _ = sites.Converge(Random Seed.current, 1L)

                do!
                    sites.WithLeaderSiteDown(
                        List.iter (fun path ->
                            Directory.Delete(path, true)
                            Directory.Move(path + "-then", path))
                    )

                do! put 3
                do! put 4
                let! puller = sites.Follower.Leader()
                let other = sites.Follower.Clients[(Site.Except puller).Head]
                do! until other Following.Types.State.Fenced
                let! adoption = other.Adopt()
                Expect.equal adoption.Header.Revision 2UL "what is given up"
                let! _ = sites.Converge(Random Seed.current, 1L)
                let! dump = other.Dump()
                Expect.equal (dump.Keys |> Map.toList |> List.map fst) [ "key1"; "key3"; "key4" ] "the leader site's"
            })

let private handsOver =
    onRealNodes "whose puller alone loses the connection to the leader site continues with another puller" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            use client = Rounds.client leader.Ports
            let links = [ for _ in Site.All -> fleet.Link() ]
            links |> List.iter _.ForwardTo(Some leader.Ports.Replication)
            use site = new Site([], upstreamOf = (fun index -> links[index].Address), hosting = InProcess)
            do! site.StartAll()
            let! puller = site.Leader()
            let other = (Site.Except puller).Head
            let! revision = client.Put("before", "it")
            use reader = new Client(site.Port other, Launch.table)
            do! reader.WaitForRevision revision
            links[puller].Close()
            let! revision = client.Put("behind", "it")
            do! reader.WaitForRevision revision
            let! successor = site.Leader()
            Expect.notEqual successor puller "another node pulls"
            // Also what the catalogue tells comes by another way.
            let! created = client.Tables.CreateAsync(CreateTableRequest(Name = "young"))
            Expect.isNotEmpty created.Id "created"
            do! eventually "the new table has arrived" (List.contains "young") (fun () -> site.Tables other)
        })

let tests = testList "a follower site" [ survives; returns; Tier.long adopts; handsOver ]
