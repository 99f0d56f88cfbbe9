module Regatta.EndToEnd.Tests.SiteAwayTests

open System
open System.Diagnostics
open System.IO
open System.Threading.Tasks
open Expecto
open Regatta.Protocol.V1
open Regatta.Testing
open Regatta.Testing.Nodes

let private timeout = TimeSpan.FromSeconds 120.0

/// The leader and followers in turn.
let private pickVictim (site: Site) (random: Random) round =
    task {
        let! leader = site.Leader()
        return if round % 2 = 1 then leader else (leader + random.Next(1, 3)) % 3
    }

/// Now and then the node is killed again while it fetches what it lost, and sometimes loses its disk again, too.
let private wipedNodes =
    taskCase "a node that lost its disk recovers all data automatically, leader and followers in turn" (fun () ->
        task {
            use site = new Site([])
            let random = Random Seed.current
            let load = SiteLoad(site, { Workers = 8; KeysPerWorker = 20; MaxValueBytes = 10_000 }, 6)
            do! site.StartAll()
            let wipes = Scale.pick 1 40
            let mutable again = 0

            for wipe in 1..wipes do
                do! load.Begin(random.Next(50, 500))
                let! wipedNode = pickVictim site random wipe
                do! site.Kill [ wipedNode ]
                Directory.Delete(site.Data wipedNode, true)
                let! _ = load.WaitForWritesOn(Site.Except wipedNode, $"node {wipedNode + 1} was killed")
                site.Start wipedNode

                if random.Next 2 = 0 then
                    do! Task.Delay(TimeSpan.FromMilliseconds(float (random.Next 3000)), TimeProvider.System)
                    do! site.Kill [ wipedNode ]
                    again <- again + 1

                    if random.Next 2 = 0 && Directory.Exists(site.Data wipedNode) then Directory.Delete(site.Data wipedNode, true)

                    site.Start wipedNode

                do! site.WaitUntilReady()
                let! _ = load.WaitForWritesOn(Site.All, $"node {wipedNode + 1} was back with an empty disk")
                do! load.WaitForWrites 100
                do! load.StopAndVerify $"after node {wipedNode + 1} lost its disk"

            Report.record $"site, wiped nodes: {wipes} lost disks, {again} killed again while they came back; {load.Summary}"
        })

/// Tables are flushed and the log is compacted every few seconds, and no log is retained for lagging nodes.
let private eagerCompactionOptions =
    [ "--raft.flush-bytes"; "64KiB"; "--raft.flush-interval"; "1s"; "--raft.retained-log-bytes"; "0" ]

/// Waits until the leader has compacted its log past the current end, so that an offline node needs a snapshot.
let private waitForCompaction (site: Site) leader =
    task {
        let stopwatch = Stopwatch.StartNew()
        let! current = site.Status leader
        let mutable last = current |> Option.map _.LastLogIndex
        let mutable isCut = false

        while not isCut do
            match! site.Status leader with
            | Some status when last.IsNone -> last <- Some status.LastLogIndex
            | Some status -> isCut <- status.FirstLogIndex > last.Value + 1UL
            | None -> ()

            if not isCut then
                if stopwatch.Elapsed > timeout then site.Fail $"the leader's log was not cut within {timeout}"

                do! Task.Delay(Readers.retryDelay, TimeProvider.System)
    }

let private create (client: Client) name =
    task {
        let! _ = client.Tables.CreateAsync(CreateTableRequest(Name = name)).ResponseAsync
        ()
    }

/// The tables that a node serves, once it serves exactly these.
let private waitForTables (site: Site) (index: int) (expected: string list) =
    task {
        let stopwatch = Stopwatch.StartNew()
        let mutable served = []

        while served <> expected do
            let! tables = site.Tables index
            served <- tables

            if served <> expected then
                if stopwatch.Elapsed > timeout then site.Fail $"node {index + 1} serves %A{served} and should serve %A{expected}"

                do! Task.Delay(Readers.retryDelay, TimeProvider.System)
    }

let private awayForLong =
    taskCase "a node that was offline while the log was compacted gets a snapshot, and learns about created and deleted tables" (fun () ->
        task {
            use site = new Site(eagerCompactionOptions)
            let random = Random Seed.current
            let load = SiteLoad(site, { Workers = 8; KeysPerWorker = 20; MaxValueBytes = 10_000 }, 6)
            do! site.StartAll()
            do! create site.Clients[0] "t00"
            let absences = Scale.pick 1 20
            let mutable snapshots = 0

            for absence in 1..absences do
                do! load.Begin(random.Next(50, 500))
                let! offlineNode = pickVictim site random absence
                do! site.Kill [ offlineNode ]
                let! _ = load.WaitForWritesOn(Site.Except offlineNode, $"node {offlineNode + 1} was killed")
                let onlineClient = site.Clients[(offlineNode + 1) % 3]
                let newTable, oldTable = $"t{absence:d2}", $"t{absence - 1:d2}"
                do! create onlineClient newTable
                let! _ = onlineClient.Tables.DeleteAsync(DeleteTableRequest(Name = oldTable)).ResponseAsync
                let! leader = site.Leader()
                do! waitForCompaction site leader
                do! waitForCompaction site leader
                site.Start offlineNode
                do! site.WaitUntilReady()
                do! waitForTables site offlineNode [ Launch.table; newTable ]
                use client = new Client(site.Port offlineNode, newTable)
                let! revision = client.Put("born", "while you were away")
                let! readRevision, stored = client.Get("born", true)

                Expect.equal
                    (readRevision, Option.map _.Value stored)
                    (revision, Some "while you were away")
                    "the new table on the node that was away"

                do! load.WaitForWrites 50
                do! load.StopAndVerify $"after node {offlineNode + 1} was away"

                if not (site.Node(offlineNode).Output.Contains("installed a snapshot at index", StringComparison.Ordinal)) then
                    site.Fail $"node {offlineNode + 1} got no snapshot, so the test shows nothing"

                snapshots <- snapshots + 1

            Report.record
                $"site, long absences: {absences}, {snapshots} of them ended with a snapshot, a table created and one deleted in each; {load.Summary}"
        })

let tests = testList "nodes that were offline" [ wipedNodes; awayForLong ]
