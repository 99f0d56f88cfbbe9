/// `regatta import --replace`.
module Regatta.Scenario.Tests.ReplaceTests

open System
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Scenario.Tests.Replacing
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Sites

let private expectRefused (node: Node) (line: string) (reason: string) =
    task {
        let! outcome = node.Run line
        Expect.isTrue (outcome.Code <> 0 && outcome.Errors.Contains reason) $"`{line}` fails with '{reason}': {outcome}"
    }

let private expectPrints (node: Node) (line: string) (expected: string) =
    task {
        let! printed = node.Run line |> output
        Expect.stringContains printed expected line
    }

let private file (fleet: Fleet) (name: string) (text: string) =
    File.WriteAllText(fleet.Path name, text)
    fleet.Path name

let private stage fleet =
    "release init default --plan "
    + file fleet "plan.yaml" "rings: [{ name: canary, sites: [default], bake: 1h }, { name: world, bake: 1h }]"

let private massDelete =
    onRealNodes "the limit of a tenth counts the keys that vanish, also if as many are added" (fun fleet ->
        task {
            let! node = fleet.Leader()
            do! node.Run(replaceCommand fleet 5000 1000) |> succeeds
            do! expectRefused node (replaceCommand fleet 5000 1501) "lacks 501 of the 5000 keys"
            do! expectRefused node (replaceCommand fleet 5000 499 + " --dry-run") "lacks 501 of the 5000 keys"
            do! expectRefused node (replaceCommand fleet 0 0) "lacks 5000 of the 5000 keys"
            do! expectPrints node (replaceCommand fleet 5000 1500 + " --dry-run") "500 keys"
            do! waitForVersion 5000 1000 [ node ]
            do! expectPrints node (replaceCommand fleet 5000 1500 + " -o json") "\"deleted\":500"
            do! waitForVersion 5000 1500 [ node ]
            do! node.Run(replaceCommand fleet 0 0 + " --max-delete-percent 100") |> succeeds
            do! node.Run(replaceCommand fleet 3 1) |> succeeds
            // No export has a key with a lease, so the input does not lack it.
            do! node.Run "kv put session open --ttl 1h" |> succeeds
            do! node.Run(replaceCommand fleet 3 1) |> succeeds
            do! waitForVersion 3 1 [ node ]
            do! waitForCleanup node
        })

let private refusals =
    simulated "a refused command changes nothing, and does not read its input if it need not" (fun fleet ->
        task {
            let! node = fleet.Leader [ "--limits.max-value-bytes"; "4096" ]
            let! follower = fleet.Follower node
            let importing name (line: string) = "import --replace --yes " + file fleet name ("""{"key":"a","value":""}""" + "\n" + line)
            let malformed = importing "malformed" "{"
            do! node.Run(replaceCommand fleet 20 1) |> succeeds
            do! expectRefused node malformed "line 2"
            do! expectRefused node (importing "large" $"""{{"key":"b","value":"{String('x', 4097)}"}}""") "the limit is 4096"
            do! expectRefused follower malformed "not the leader site"
            do! expectRefused node (malformed + " --continue") "--continue"
            do! expectRefused node (malformed + " --prune") "--prune"
            do! expectRefused node (malformed.Replace("--yes", "")) "--yes"
            do! runAll node.Run [ "limit set table-size default 2780"; replaceCommand fleet 20 2 ]
            do! expectRefused node (replaceCommand fleet 21 2) "quota"
            do! node.Run(stage fleet) |> succeeds
            do! expectRefused node malformed "staged releases"
            do! expectRefused node (malformed + " --table default@draft") "staged releases"
            do! waitForVersion 20 2 [ node ]

            use load = V1Ext.Import.ImportClient(node.V1).Load(withTestTimeout ())
            do! load.RequestStream.WriteAsync(V1Ext.ImportLoadRequest(Table = "moving", Source = "etcd", Revision = 1L))
            let! _ = load.ResponseStream.MoveNext CancellationToken.None
            do! expectRefused node (malformed + " --table moving") "migrate finish"
        })

let private historyBreak =
    simulated "the new keys get a revision above all earlier writes, and leases end" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let! lease = Etcd.Lease.LeaseClient(node.Etcd).LeaseGrantAsync(Etcd.LeaseGrantRequest(TTL = 600L), withTestTimeout ())
            let! lost = node.Put("a", "old", lease.ID)
            let! finish = beginReplace node (Metadata())
            let! status = finish true [ "a" ]
            Expect.equal status.StatusCode StatusCode.OK status.Detail
            let! read = Etcd.KV.KVClient(node.Etcd).RangeAsync(Etcd.RangeRequest(Key = bytes "a"), withTestTimeout ())
            Expect.equal (read.Kvs[0].Value, read.Kvs[0].Lease) (bytes "new", 0L) "the key"
            Expect.isGreaterThan read.Kvs[0].ModRevision lost "its revision"
            do! node.Put("b", "", lease.ID) |> expectStatus StatusCode.NotFound "the lease"
            do! runAll node.Run [ replaceCommand fleet 1 1 + " --table created"; $"kv get {key 1} --table created" ]
        })

let private writeRate =
    onlySimulated "the upload waits for the caller's write rate" (fun fleet ->
        task {
            let! node = fleet.Leader()
            do! node.Run "limit set write-rate * 20000B/s" |> succeeds
            let elapsed = stopwatch ()
            do! node.Run(replaceCommand fleet 3000 1) |> succeeds
            Expect.isGreaterThan (elapsed().TotalSeconds) 10. "simulated seconds"
        })

let private badStreams =
    simulated "a stream that is unsorted, has a bad key or ends early changes nothing" (fun fleet ->
        task {
            let! node = fleet.Leader withoutEtcd
            do! node.Run "kv put a old" |> succeeds

            for isLast, keys, reason in
                [ true, [ "b"; "a" ], "record 2"
                  true, [ "a"; "a" ], "record 2"
                  true, [ ""; "a" ], "record 1"
                  true, [ "a"; String('k', 1025) ], "the limit is 1024"
                  false, [ "a" ], "ended the stream" ] do
                let! finish = beginReplace node (Metadata())
                let! status = finish isLast keys
                Expect.stringContains status.Detail reason "the refusal"

            do! expectPrints node "kv get a" "old"
        })

let private overtakenUploadTest (change: string, reason: string, lines: Fleet -> string list) =
    simulated $"an upload is refused after {change}" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let! root = node.Run "access token create root" |> output
            let asRoot line = node.Run $"%s{line} --token {root}"
            do! runAll asRoot [ "access grant root * admin"; "access grant * default admin" ]
            let! finish = beginReplace node (Metadata())
            do! runAll asRoot (lines fleet)
            let! status = finish true [ "a" ]
            Expect.stringContains (string status) reason "the refusal"
            let! read = asRoot "kv get a"
            Expect.notEqual read.Code 0 "the key is missing"
        })

let private changes =
    [ "another replacement", "another request", (fun fleet -> [ replaceCommand fleet 1 1 ])
      "the table's deletion", "another request", (fun _ -> [ "table delete default --yes" ])
      "the table is staged", "staged releases", (fun fleet -> [ stage fleet ])
      "a lower quota", "quota", (fun _ -> [ "limit set table-size default 10" ])
      "a history break", "past the revision", (fun _ -> [ "site promote --force --bump-revision 1 --yes" ])
      "its right is revoked", "Unauthenticated", (fun _ -> [ "access revoke * default" ]) ]

let private promotion =
    simulated "an upload is refused after a promotion, and succeeds at the new leader site" (fun fleet ->
        task {
            let! home = fleet.Leader()
            do! home.Run(replaceCommand fleet 20 1) |> succeeds
            let! standby = fleet.Follower home
            let! finish = beginReplace home (Metadata())
            do! standby.Run "site promote --yes" |> succeeds
            let! status = finish true (List.map key [ 1..20 ])
            Expect.stringContains status.Detail "not the leader site" "the refusal"
            do! standby.Run(replaceCommand fleet 20 2) |> succeeds
            do! waitForVersion 20 2 [ standby; home ]
            do! Trees.writeAndReplicate standby [ home ]
        })

/// Reads at each node during `work`. No read may fail, or return an older version than the one before it.
let private readDuring (count: int) (nodes: Node list) (work: unit -> Task<unit>) =
    let running = work ()

    let read consistency node : Task =
        task {
            let mutable latest = 0

            while not running.IsCompleted do
                let! version = versionAt count consistency node
                Expect.isGreaterThanOrEqual version latest "the version"
                latest <- version
                do! sleep 5.
        }

    Task.WhenAll
        [| for node in nodes do
               for consistency in [ V1.Consistency.Local; V1.Consistency.Site; V1.Consistency.Global ] do
                   read consistency node
           running |]

let private readers =
    simulated "readers at the leader site, a relay and an edge get no error and no mixture" (fun fleet ->
        task {
            let home = fleet.LeaderSite(3, [])
            do! Fleet.Start home
            do! home[0].Run(replaceCommand fleet 10 1) |> succeeds
            let relay = fleet.FollowerSite(home, 3, named "relay")
            do! Fleet.Start relay
            let! edge = Trees.startFollowerOf fleet "edge" relay []
            let all = edge :: home @ relay
            all |> List.iter _.Link.Delay(TimeSpan.FromMilliseconds 20.)

            do!
                readDuring 10 all (fun () ->
                    task {
                        for version in 2..4 do
                            do! home[version % 3].Run(replaceCommand fleet 10 version) |> succeeds
                            do! waitForVersion 10 version all
                    })
        })

/// Such a node lacks the snapshot that its Raft log installs, and gets it from another node of its site.
let private returningNode =
    onRealNodes "a node that was down while its site fetched the new table switches to it without a gap" (fun fleet ->
        task {
            let count = 20000
            let! home = fleet.Leader()
            do! home.Run(replaceCommand fleet count 1) |> succeeds
            let edge = fleet.FollowerSite([ home ], 3, [])
            do! Fleet.Start edge

            for version, node in List.zip [ 2..4 ] edge do
                let! _ = node.Stop()
                do! home.Run(replaceCommand fleet count version) |> succeeds
                do! waitForVersion count version (List.except [ node ] edge)
                let lastKey = V1.RangeRequest(Table = bytes "default", Key = bytes (key (version + count - 1)))
                let elapsed = stopwatch ()
                let mutable isReady = false
                let mutable hasSwitched = false
                node.Launch()

                // The calls follow each other without a pause, because the switch comes within milliseconds of the start.
                while not hasSwitched do
                    Expect.isLessThan (elapsed ()) testTimeout "the wait for the new table"

                    if isReady then
                        let! reply = V1.KV.KVClient(node.V1).RangeAsync(lastKey, withTestTimeout ())
                        hasSwitched <- reply.Kvs.Count > 0
                    else
                        let! answer = node.IsReady()
                        isReady <- answer
        })

let private slowLink =
    onRealNodes
        "a relay of three nodes and its edge serve the old table while the new one cannot arrive, also after a restart"
        (fun fleet ->
            task {
                let! home = fleet.Leader()
                do! home.Run(replaceCommand fleet 2000 1) |> succeeds
                let relay = fleet.FollowerSite([ home ], 3, named "relay")
                do! Fleet.Start relay
                let! edge = fleet.Follower(relay[0], named "edge")
                let followers = edge :: relay
                let bounded = $"kv get {key 1} --max-staleness 1h"
                do! edge.Run bounded |> succeeds
                home.Link.Relay.CutFramesAbove(Some 4000)
                home.Link.ResetConnections()
                do! runAll home.Run [ replaceCommand fleet 2000 2; "table create later" ]

                let serveOld () =
                    task {
                        for node in followers do
                            do! untilPrints "later" (fun () -> node.Run "table list")

                            for consistency in [ V1.Consistency.Local; V1.Consistency.Site ] do
                                let! version = versionAt 2000 consistency node
                                Expect.equal version 1 $"a {consistency} read"
                    }

                do! serveOld ()
                do! edge.Run bounded |> succeeds
                do! Task.WhenAll [| for node in followers -> node.Stop() :> Task |]
                do! Fleet.Start followers
                do! serveOld ()
                home.Link.Relay.CutFramesAbove None
                do! waitForVersion 2000 2 followers
            })

let tests =
    [ massDelete; refusals; historyBreak; writeRate; badStreams; promotion; readers; returningNode; slowLink ]
    @ List.map overtakenUploadTest changes
    |> List.map Tier.medium
    |> testList "import --replace"
