/// Tests of /readyz while a node waits for others.
module Regatta.EndToEnd.Tests.SiteStartTests

open System
open System.Diagnostics
open System.IO
open System.Threading.Tasks
open Expecto
open Regatta.Protocol.V1
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let private refusedMessage (site: Site) (index: int) =
    $"node {index + 1} (127.0.0.1:{site.Nodes[index].Ports.Raft}) cannot be reached: connection refused"

let private notConnectedMessage (site: Site) (index: int) = $"node {index + 1} (127.0.0.1:{site.Nodes[index].Ports.Raft}) is not connected"

/// Generous, as a node's own.
let private timeout = TimeSpan.FromSeconds 120.0

/// Waits until /readyz contains all of these texts. A node that was ready does not notice at once that the others are down.
let private waitForReadyz (site: Site) (index: int) (parts: string list) =
    task {
        let stopwatch = Stopwatch.StartNew()
        let mutable waiting = true

        while waiting do
            match!
                site
                    .Node(index)
                    .WaitForStartup(fun text -> parts |> List.forall (fun part -> text.Contains(part, StringComparison.Ordinal)))
            with
            | NotReady _ -> waiting <- false
            | Ready when stopwatch.Elapsed < timeout -> do! Task.Delay(Readers.retryDelay, TimeProvider.System)
            | Ready
            | Ended -> site.Fail $"node {index + 1} was to say %A{parts}, and is ready or has ended"
    }

let private waiting =
    taskCase "a node that waits for others reports in /readyz for which ones, what for, and why they are unreachable" (fun () ->
        task {
            use site = new Site([])
            site.Start 0

            do!
                waitForReadyz
                    site
                    0
                    [ "its disk is empty, and no other node belongs to a site yet. Start the other nodes"
                      "0 of 2 answer this node"
                      refusedMessage site 1
                      refusedMessage site 2 ]

            site.Start 1
            site.Start 2
            do! site.WaitUntilReady()
            do! site.Kill [ 0; 1 ]
            do! waitForReadyz site 2 [ "waiting for leaders of 1 of 1 tables: default"; "node 1 ("; "node 2 (" ]
            do! site.Kill [ 2 ]
            site.Start 2
            let majority = "the node is starting: waiting for 1 of 2 other nodes to form a majority"
            // The others would dial it.
            do! waitForReadyz site 2 [ majority; notConnectedMessage site 0; notConnectedMessage site 1 ]
            do! site.Kill [ 2 ]
            site.Start 0
            do! waitForReadyz site 0 [ majority; refusedMessage site 1; refusedMessage site 2 ]
            Directory.Delete(site.Data 2, true)
            site.Start 2

            do!
                waitForReadyz
                    site
                    2
                    [ "fetching table 'catalogue' to replace a lost disk"
                      "waiting for node 2: all other nodes must answer"
                      notConnectedMessage site 1 ]

            site.Start 1
            do! site.WaitUntilReady()
        })

let private tableless =
    onRealNodes "a follower site of a leader site without tables is ready and serves calls, also the nodes that do not pull" (fun fleet ->
        task {
            let leader = fleet.Site("leader", 1, withoutEtcd).Head
            do! leader.Start()
            use site = new Site([], upstreamOf = (fun _ -> leader.ReplicationAddress), hosting = InProcess)
            do! site.StartAll()

            for client in site.Clients do
                let! read = client.Get("key", false).ContinueWith(fun (read: Task) -> string read.Exception)
                Expect.stringContains read "NotFound" "the node knows that there is no table"
        })

/// Bytes per second for snapshots: fetching the large table takes longer than deleting it, and everything else is quick.
let private rateLimitOptions = [ "--raft.rate-limit-bytes"; "200000" ]

let private deletedMeanwhile =
    taskCase "a node with a new disk does not wait for a table that is deleted while it is fetched, and keeps none of its files" (fun () ->
        task {
            use site = new Site(rateLimitOptions)
            do! site.StartAll()
            let tables = site.Clients[0].Tables
            let! created = tables.CreateAsync(CreateTableRequest(Name = "big")).ResponseAsync
            use big = new Client(site.Port 0, "big", timeout)
            let random = Random Seed.current

            for index in 1..40 do
                let bytes = Array.zeroCreate 150_000
                random.NextBytes bytes
                let! _ = big.Put($"key-{index}", Convert.ToBase64String bytes)
                ()

            let! status = site.Clients[0].Status()
            let sourceNode = int status.Tables["big"].Leader - 1
            let lostNode = Site.Except sourceNode |> List.last
            do! site.Kill [ lostNode ]
            Directory.Delete(site.Data lostNode, true)
            site.Start lostNode
            let fetching = $"Group {created.Id}: fetching snapshot"

            match!
                site.Node(lostNode).WaitForStartup(fun _ -> site.Node(lostNode).Output.Contains(fetching, StringComparison.Ordinal))
            with
            | NotReady _ -> ()
            | Ready
            | Ended -> site.Fail $"node {lostNode + 1} was to fetch a table of 8 MB at 200 kB a second, and is ready or has ended"

            let! _ = tables.DeleteAsync(DeleteTableRequest(Name = "big")).ResponseAsync
            // Its snapshots that are still open would be served.
            do! site.Kill [ sourceNode ]
            site.Start sourceNode
            do! site.WaitUntilReady()
            let! served = site.Tables lostNode
            Expect.equal served [ Launch.table ] "what the node serves"

            // A node is ready before it has deleted the files of dropped tables.
            let isLeft () =
                try
                    Directory.EnumerateFileSystemEntries(site.Data lostNode, "*", SearchOption.AllDirectories)
                    |> Seq.exists (fun path -> path.Split(Path.DirectorySeparatorChar) |> Array.contains created.Id)
                with :? DirectoryNotFoundException ->
                    true

            while isLeft () do
                do! Task.Delay(Readers.retryDelay, TimeProvider.System)
        })

let tests = Expecto.Tests.testList "starts" [ waiting; tableless; deletedMeanwhile ]
