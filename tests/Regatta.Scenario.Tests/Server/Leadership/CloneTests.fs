/// Two machines that run as the same node.
module Regatta.Scenario.Tests.CloneTests

open System
open System.IO
open Expecto
open Regatta.Scenario.Tests.Inviting
open Regatta.Protocol
open Regatta.Server.Health.Reports
open Regatta.Testing
open Regatta.Testing.Sites

let private at (seconds: int) = TimeSpan.FromSeconds(float seconds)

let private report (site: string) (node: int) (id: int) hasJoined =
    let reporter = V1Ext.ReportingProcess(NodeId = uint64 node, Id = uint64 id, HasJoined = hasJoined)
    V1Ext.SiteReport(Id = bytes site, Name = "shop", AgeMs = 0UL, Reporter = reporter)

let private reports =
    testCase "reports reveal two processes of a node that overlap, but no restart and no change of the reporting node" (fun () ->
        let isCloned (arrivals: (V1Ext.SiteReport * int * int) list) =
            let detector = ClonedNodeDetector()

            List.last
                [ for report, createdAt, arrivedAt in arrivals ->
                      detector.RecordAndFlagClones(report, at createdAt, at arrivedAt).Findings.Count > 0 ]

        let inTurn first second = [ for time in 0..2..10 -> (if time % 4 = 0 then first else second), time, time ]
        let first, second = report "a" 1 1 false, report "a" 1 2 false
        Expect.isTrue (isCloned (inTurn first second)) "a clone"
        Expect.isFalse (isCloned (inTurn first second @ [ for time in 12..2..90 -> first, time, time ])) "a clone that has stopped"
        Expect.isFalse (isCloned [ first, 0, 0; second, 2, 6; first, 5, 9; second, 10, 10 ]) "a restart, with a late report"
        Expect.isFalse (isCloned (inTurn first (report "a" 2 2 false))) "two nodes of a site"
        Expect.isFalse (isCloned (inTurn first (report "b" 1 2 false))) "two sites with one name"
        Expect.isTrue (isCloned (inTurn (report "a" 1 1 true) (report "b" 1 2 true))) "two joined sites with one name")

let private calls =
    testCase "calls reveal the clone of a node that makes no reports, but a late burst from before a restart does not" (fun () ->
        let isCloned (arrivals: (int * int) list) =
            let detector, site = ClonedNodeDetector(), report "a" 1 9 false

            for id, time in arrivals do
                detector.RecordCall(site, Replication.SiteNode(NodeId = 2UL, ProcessId = uint64 id), at time)

            detector.RecordAndFlagClones(site, at 30, at 30).Findings.Count > 0

        Expect.isTrue (isCloned [ 1, 0; 2, 3; 1, 10; 2, 13; 1, 20 ]) "a clone"
        Expect.isFalse (isCloned [ 1, 0; 2, 3; 2, 13; 1, 20; 1, 20; 1, 21; 2, 23 ]) "a restart")

let private copyDisk (original: Node) (clone: Node) =
    for file in Directory.GetFiles(original.Data, "*", SearchOption.AllDirectories) do
        let copy = FileInfo(file.Replace(original.Data, clone.Data))
        (nonNull copy.Directory).Create()
        File.Copy(file, copy.FullName)

let private image =
    onRealNodes "status reports a clone behind a relay, both machines get changes, and the catalogue stops changing" (fun fleet ->
        task {
            let! home = fleet.Leader()
            let! relay = fleet.Follower(home, named "relay")
            let! shop = fleet.Follower(relay, named "shop")
            let clone = fleet.FollowerSite([ relay ], 1, named "shop").Head
            do! shop.Stop()
            copyDisk shop clone
            do! Fleet.Start [ shop; clone ]
            do! waitForOutput "shop: two machines run as node 1" (fun () -> home.Run "status")
            // A node says so after ten registrations without effect.
            do!
                until "one machine's address stays out of the catalogue" (fun () ->
                    task {
                        let! outcomes = Threading.Tasks.Task.WhenAll [ shop.Run "status"; clone.Run "status" ]
                        return outcomes |> Array.exists _.Output.Contains("has not recorded this node's address")
                    })

            let catalogue () =
                V1Ext.Backup.BackupClient(home.V1).CopyCatalogueAsync(V1Ext.CopyCatalogueRequest(), withTestTimeout ()).ResponseAsync

            let! before = catalogue ()

            for value in [ "1"; "2"; "3" ] do
                do! home.Run $"kv put a {value} --wait-for shop --timeout 60s" |> succeeds

            for machine in [ shop; clone ] do
                do! waitForOutput "3" (fun () -> machine.Run "kv get a")

            let! after = catalogue ()
            Expect.equal after.Revision before.Revision "the catalogue's revision"
        })

let private ofOneNode =
    onProcesses "a clone of one node of three is reported, and connects only after the original has stopped" (fun fleet ->
        task {
            let nodes = fleet.LeaderSite(3, [])
            do! Fleet.Start nodes
            let members = nodes |> List.mapi (fun index node -> $"{index + 1}=127.0.0.1:{node.Ports.Raft}") |> String.concat ","
            let clone = fleet.Node("leader", Ports.Take(), [ "--raft.node-id"; "1"; "--raft.initial-members"; members ])
            do! nodes[0].Stop()
            copyDisk nodes[0] clone
            do! nodes[0].Start()
            do! nodes[0].Run "status --wait 60s" |> succeeds
            let connections () = [ for node in nodes.Tail -> node.Log.Split("Connected to node 1").Length - 1 ]
            let before = connections ()
            Expect.all before (fun count -> count >= 2) "the logs show connections"
            clone.Launch()

            do!
                untilPrints "nodes 2, 3: two machines run as node 1" (fun () ->
                    Expect.equal (connections ()) before "connections from node 1"
                    nodes[1].Run "status")

            let! revision = nodes[0].Put("a", "1")
            do! nodes[0].Stop()
            do! clone.WaitForRevision revision

            do!
                eventually "the finding ends" (fun outcome -> not (outcome.Output.Contains "two machines")) (fun () ->
                    nodes[1].Run "status")
        })

let tests = testList "clones" [ reports; calls; Tier.medium image; Tier.medium ofOneNode ]
