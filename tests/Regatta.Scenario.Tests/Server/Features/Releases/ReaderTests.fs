/// What readers of a staged table see under its own name, through each API.
module Regatta.Scenario.Tests.Releases.ReaderTests

open System
open System.Diagnostics
open System.IO
open System.Net
open System.Net.Http
open System.Text.Json
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Protocol
open Regatta.Scenario.Tests.Releases.Reading
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let private inUse =
    simulated "watches and sessions from before init continue, and each site sees only its ring" (fun fleet ->
        task {
            let! lab, edge = twoSites fleet
            let! before = etcdGet edge 0L
            use! atLab = watch lab 0L
            use! atEdge = watch edge 0L
            let session = Session()
            do! session.ExpectRead(edge, "1")
            do! lab.Init(twoRings ())
            do! session.ExpectRead(lab, "1")
            do! session.ExpectRead(edge, "1", globalRead ())
            do! lab.Release("a", "bad")
            do! atLab.ExpectEvents [ "a=bad" ]
            do! Session().ExpectRead(lab, "bad")
            do! session.ExpectRead(edge, "1", globalRead ())
            do! lab.Abort()
            do! atLab.ExpectEvents [ "a=1" ]
            do! lab.Release("a", "2")
            do! lab.Promote()
            do! atEdge.ExpectEvents [ "a=2" ]
            do! session.ExpectRead(edge, "2")

            let! after = etcdGet edge 0L
            let! progress = atEdge.Send(Etcd.WatchRequest(ProgressRequest = Etcd.WatchProgressRequest()))
            let! status = Etcd.Maintenance.MaintenanceClient(edge.Etcd).StatusAsync(Etcd.StatusRequest(), withTestTimeout ())

            for header in [ after.Header; progress.Header; status.Header ] do
                Expect.equal (header.ClusterId, header.Revision) (before.Header.ClusterId, after.Kvs[0].ModRevision) "the header"

            let! past = etcdGet edge before.Header.Revision
            Expect.equal past.Kvs before.Kvs "a read from before init"
        })

let private afterRemoval =
    onlySimulated "a lagging site does not take a revision from after release remove for another ring's" (fun fleet ->
        task {
            let! lab, edge = twoSites fleet
            do! lab.Init(twoRings ())
            do! edge.WaitForContent("default@world", "a=1")
            lab.Link.Close()
            let! _ = lab.Releases.RemoveAsync(V1Ext.RemoveReleasesRequest(Table = "default"), withTestTimeout ())
            let! _ = lab.Put("a", "2")
            let session = Session()
            do! session.ExpectRead(lab, "2")
            do! expectRefused "cannot catch up" (session.ExpectRead(edge, "2"))
            lab.Reconnect()
            do! edge.WaitForContent("default", "a=2")
            do! session.ExpectRead(edge, "2")
        })

/// Two sites in different rings. The second has replaced the first, which does not know that.
let private splitSites fleet =
    task {
        let! lab, edge = twoSites fleet
        do! lab.Init(twoRings ())
        do! edge.WaitForContent("default@world", "a=1")
        [ lab; edge ] |> List.iter _.Link.Close()
        do! edge.Run "site promote --force --yes" |> succeeds
        return lab, edge
    }

let private replacedLeader =
    onlySimulated "a replaced leader site of another ring does not reset a session that has seen its successor" (fun fleet ->
        task {
            let! lab, edge = splitSites fleet
            let session = Session()
            do! session.ExpectRead(edge, "1")

            for _ in 1..2 do
                do! expectRefused "leader site does not know of" (session.ExpectRead(lab, "1"))

            [ lab; edge ] |> List.iter _.Reconnect()
            do! untilPrints "Healthy" (fun () -> lab.Run "status")
            do! expectRefused "another ring" (session.ExpectRead(lab, "1"))
            do! session.ExpectRead(lab, "1")
        })

let private removalAtReplacedLeader =
    onlySimulated "release remove at a replaced leader site neither strands its sessions nor resets the successor's" (fun fleet ->
        task {
            let! lab, edge = splitSites fleet
            let fromLab, fromEdge = Session(), Session()
            do! fromEdge.ExpectRead(edge, "1")
            do! expectRefused "leader site does not know of" (fromEdge.ExpectRead(lab, "1"))
            // The clock must be well past the promotion's revision.
            do! Task.Delay(TimeSpan.FromSeconds 5., clock ())
            do! lab.Run "release remove default --yes" |> succeeds
            let! _ = lab.Put("a", "discarded")
            do! fromLab.ExpectRead(lab, "discarded")

            do! expectRefused "may have been discarded" (fromLab.ExpectRead(edge, "1"))
            do! fromLab.ExpectRead(edge, "1")

            for _ in 1..2 do
                do! expectRefused "leader site does not know of" (fromEdge.ExpectRead(lab, "1"))
        })

let private otherRing =
    simulated "a revision of another ring is refused in sessions, reads and watches, and the client can start again" (fun fleet ->
        task {
            let! lab, edge = twoSites fleet
            do! lab.Init(twoRings ())
            do! lab.Release("a", "2")
            do! edge.WaitForContent("default@world", "a=1")
            let session = Session()
            do! session.ExpectRead(lab, "2")
            do! expectRefused "another ring" (session.ExpectRead(edge, "1"))
            do! session.ExpectRead(edge, "1")
            let! foreign = revisionAt lab
            do! expectRefused "compacted" (etcdGet edge foreign)
            do! expectRefused "this site's ring" (session.ExpectRead(edge, "1", V1.RangeRequest(Revision = uint64 foreign)))
            use! moved = watch edge (foreign + 1L)
            let! compacted = moved.ExpectCompacted()
            let! _ = etcdGet edge compacted
            use! again = watch edge compacted
            do! lab.Promote()
            do! again.ExpectEvents [ "a=2" ]

            do!
                until "the other ring's site is named as such" (fun () ->
                    task {
                        let request = V1Ext.RevisionSitesRequest(Table = bytes "default")
                        let! reply = V1Ext.Site.SiteClient(lab.V1).RevisionSitesAsync(request, withTestTimeout ())
                        Expect.equal (int64 reply.Revision) foreign "the revision"
                        return reply.Sites |> Seq.exists _.Reason.Contains("ring 'world'")
                    })
        })

let private contained =
    simulated "a watch does not replay an aborted release, but one that has seen it gets the retraction" (fun fleet ->
        task {
            let! node = StepTests.startStaged fleet
            let! good = revisionAt node
            do! node.Release("a", "bad")
            let! bad = revisionAt node
            do! node.Abort()
            do! expectRefused "compacted" (etcdGet node bad)
            use! lagging = watch node (good + 1L)
            let! compacted = lagging.ExpectCompacted()

            for start in [ bad + 1L; compacted ] do
                use! watcher = watch node start
                do! watcher.ExpectEvents [ "a=1" ]

            let! history = output (node.Run "kv history a --table default")
            Expect.stringContains history "abort of release" "the history is the ring's"
        })

let private resumed =
    simulated "a watch of regatta.v1 resumes with its incarnation and chain hash after init and after each release" (fun fleet ->
        task {
            let! node = fleet.Leader(named "lab")
            let! first = node.Put("a", "1")
            let position = V1.CreateWatch(WatchId = 1L, Table = bytes "default", Key = bytes "a", StartRevision = uint64 first)

            let resume (change: unit -> Task) (expected: string) =
                task {
                    use call = V1.KV.KVClient(node.V1).Watch(withTestTimeout ())
                    do! call.RequestStream.WriteAsync(V1.WatchRequest(Create = position))
                    let! _ = call.ResponseStream.MoveNext CancellationToken.None
                    let created = call.ResponseStream.Current
                    Expect.isTrue created.Created (string created)
                    do! change ()
                    let! _ = call.ResponseStream.MoveNext CancellationToken.None
                    let changes = call.ResponseStream.Current
                    Expect.equal [ for event in changes.Events -> event.Kv.Value ] [ bytes expected ] (string changes)
                    position.HistoryId <- created.HistoryId
                    position.Incarnation <- created.Incarnation
                    position.StartRevision <- changes.Header.Revision + 1UL
                    position.ChainHash <- changes.ChainHash
                }

            do! resume (fun () -> node.Init(twoRings ())) "1"
            do! resume (fun () -> node.Release("a", "2")) "2"
            do! resume node.Abort "1"
        })

let private underLoad =
    simulated "watches at three nodes lose and repeat nothing when a table is staged during writes" (fun fleet ->
        task {
            let nodes = fleet.Site("leader", 3, [ "--tables.names"; "default" ] @ named "lab")
            do! Task.WhenAll [| for node in nodes -> node.Start() :> Task |]
            let! first = nodes[0].Put("a", "0")
            let! watchers = Task.WhenAll [| for node in nodes -> watch node first |]
            let written = ResizeArray [ "a=0" ]

            let writing =
                task {
                    while true do
                        let! _ = nodes[1].Put("a", string written.Count)
                        written.Add $"a={written.Count}"
                }

            do! nodes[2].WaitForRevision(first + 20L)
            do! nodes[0].Init(twoRings ())
            do! expectRefused "staged releases" writing
            do! nodes[0].Release("a", "new")
            do! Task.WhenAll [| for node in nodes -> Session().ExpectRead(node, "new", globalRead ()) |]

            for watcher in watchers do
                use watcher = watcher
                do! watcher.ExpectEvents [ yield! written; "a=new" ]
        })

/// The simulator fails a run in which a loop never waits.
let private whileCatchingUp =
    onlySimulated "watches that wait for a scan of the changelog rest while their table is staged, and then go on" (fun fleet ->
        task {
            let! lab = fleet.Leader(named "lab")
            let! first = lab.Put("a", "0")

            for number in 1..40 do
                let! _ = lab.Put($"busy/{number}", String('x', 1_000))
                ()

            let resume (asksForProgress: bool) =
                task {
                    use watcher = new Watcher(lab)
                    let request = Etcd.WatchCreateRequest(Key = bytes "a", StartRevision = first + 1L)
                    let! _ = watcher.Send(Etcd.WatchRequest(CreateRequest = request))

                    if asksForProgress then
                        do! sleep 30.
                        let! progress = watcher.Send(Etcd.WatchRequest(ProgressRequest = Etcd.WatchProgressRequest()))
                        Expect.isEmpty progress.Events "events in the answer to a progress request"

                    do! watcher.ExpectEvents [ "a=new" ]
                }

            let watchers = ResizeArray()

            let staging =
                task {
                    do! sleep 150.
                    do! lab.Init(twoRings ())
                }

            while not staging.IsCompleted do
                watchers.AddRange [ resume false; resume true ]
                do! sleep 10.

            do! staging
            do! sleep 1000.
            do! lab.Release("a", "new")
            let! _ = Task.WhenAll watchers
            ()
        })

/// The change ends the follower site's watch. After a relist, it sees the write of a=2.
let private endsWatches (name: string) (change: Fleet -> Node -> Task) (write: Node -> Task) =
    simulated $"after {name}, a watch ends as compacted and a relist works" (fun fleet ->
        task {
            let! lab, edge = twoSites fleet
            do! lab.Init(twoRings ())
            do! lab.Hotfix("kill/x", "on")
            use! watcher = relist edge
            do! change fleet lab
            let! _ = watcher.ExpectCompacted()
            use! again = relist edge
            do! write lab
            do! again.ExpectEvents [ "a=2" ]
        })

let private endings =
    [ endsWatches "a move to another ring" (fun _ lab -> lab.Init(planOf [ "canary", [ "edge" ]; "world", [] ])) _.Release("a", "2")
      endsWatches
          "release remove"
          (fun _ lab -> lab.Releases.RemoveAsync(V1Ext.RemoveReleasesRequest(Table = "default"), withTestTimeout ()).ResponseAsync)
          (fun lab -> lab.Put("a", "2"))
      endsWatches
          "a restore"
          (fun fleet lab ->
              task {
                  do! succeeds (lab.Run $"""backup create {fleet.Path "backups"}""")
                  do! succeeds (lab.Run $"""backup restore {fleet.Path "backups"} --yes --replace""")
              })
          (fun lab ->
              task {
                  do! lab.Release("a", "2")
                  do! lab.Promote()
              }) ]

/// Skips lines until one contains the text.
let rec private waitForLine (text: string) (lines: StreamReader) : Task =
    task {
        match! lines.ReadLineAsync().WaitAsync testTimeout with
        | null -> failtest $"the output ended before '{text}'"
        | line -> if not (line.Contains text) then do! waitForLine text lines
    }

let private plainHttp =
    onRealNodes "HTTP listings, blocking reads and event streams continue across init, but not in another ring" (fun fleet ->
        task {
            let! lab, edge = twoSites fleet
            let! _ = lab.Put("b", "1")

            let firstPage () =
                task {
                    let! text = http.GetStringAsync(url lab "kv/default?limit=1")
                    let field (name: string) = JsonElement.Parse(text).GetProperty(name).GetString()
                    return $"""kv/default?cursor={field "next_cursor"}""", $"""watch/default?after={field "event_id"}"""
                }

            let! nextPage, changes = firstPage ()
            use! events = http.GetStreamAsync(url lab changes)
            use! response = http.GetAsync(url lab "kv/default/b")
            use request = new HttpRequestMessage(HttpMethod.Get, url lab "kv/default/b?wait=80s")
            request.Headers.IfNoneMatch.Add(nonNull response.Headers.ETag)
            let blocking = http.SendAsync request
            do! lab.Init(twoRings ())
            do! lab.Release("b", "released")
            use! changed = blocking
            let! value = changed.Content.ReadAsStringAsync()
            Expect.equal value "released" "the blocking read"
            do! waitForLine "released" (new StreamReader(events))

            for path in [ nextPage; changes ] do
                use! resumed = http.GetStreamAsync(url lab path)
                do! waitForLine "released" (new StreamReader(resumed))

            let! _ = revisionAt edge
            let! nextPage, changes = firstPage ()

            for path in [ nextPage; changes ] do
                use! reply = http.GetAsync(url edge path)
                Expect.equal reply.StatusCode HttpStatusCode.Gone path

            for node, expected in [ lab, "released"; edge, "1" ] do
                let request = V1.RangeRequest(globalRead (), Table = bytes "default", Key = bytes "b")
                use pages = V1.KV.KVClient(node.V1).IterateRange(request, withTestTimeout ())
                let! _ = pages.ResponseStream.MoveNext CancellationToken.None
                Expect.equal (pages.ResponseStream.Current.Kvs[0].Value) (bytes expected) "IterateRange"
                use chunks = Etcd.KV.KVClient(node.Etcd).RangeStream(Etcd.RangeRequest(Key = bytes "b"), withTestTimeout ())
                let! _ = chunks.ResponseStream.MoveNext CancellationToken.None
                Expect.equal (chunks.ResponseStream.Current.RangeResponse.Kvs[0].Value) (bytes expected) "RangeStream"
        })

let private etcdctl =
    onRealNodes "an idle etcdctl watch continues across a compaction, init, a release and its abort" (fun fleet ->
        task {
            Machine.needsCommand "etcdctl" "etcdctl"
            let! node = fleet.Leader(named "lab")
            let! first = node.Put("a", "stable")
            let arguments = $"--endpoints 127.0.0.1:{node.Ports.Etcd} watch a --rev {first}"
            use client = nonNull (Process.Start(ProcessStartInfo("etcdctl", arguments, RedirectStandardOutput = true)))

            try
                do! waitForLine "stable" client.StandardOutput
                let! _ = node.Put("b", "1")
                let! last = node.Put("b", "2")
                let! _ = Etcd.KV.KVClient(node.Etcd).CompactAsync(Etcd.CompactionRequest(Revision = last), withTestTimeout ())
                do! node.Init(twoRings ())
                do! node.Release("a", "bad")
                do! waitForLine "bad" client.StandardOutput
                do! node.Abort()
                do! waitForLine "stable" client.StandardOutput
            finally
                client.Kill()
        })

let tests =
    testList
        "readers"
        ([ inUse; whileCatchingUp; contained; replacedLeader; removalAtReplacedLeader ]
         @ List.map Tier.medium ([ afterRemoval; otherRing; resumed; underLoad; plainHttp; etcdctl ] @ endings))
