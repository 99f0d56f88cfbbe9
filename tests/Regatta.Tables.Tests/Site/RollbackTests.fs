/// Tests of nodes that crash, or come back from an older snapshot of their volume.
module Regatta.Tables.Tests.RollbackTests

open System
open System.IO
open System.Threading.Tasks
open Expecto
open Regatta.Raft.DotNext
open Regatta.RaftLog.Engines
open Regatta.RaftLog.Log
open Regatta.Tables.Site
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.Transport
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.HostedSite
open Regatta.Tables.Tests.SnapshotFixtures
open Regatta.Tables.Tests.RemoteSite

let private group = 7L
let private all = [ 1L; 2L; 3L ]

let private each (action: int64 -> Task<unit>) (ids: int64 list) : Task = Task.WhenAll [| for id in ids -> action id :> Task |]

let private startGroups (site: HostedSite) (ids: int64 list) =
    await (Task.WhenAll [| for id in ids -> site.StartGroup(id, group) :> Task |])

let private start (site: HostedSite) (ids: int64 list) =
    task {
        do! each site.StartNode ids
        do! startGroups site ids
    }

let private valueAt (site: HostedSite) (id: int64) = get (site.Group(id, group)) "key" |> Option.map fst

let private waitForValue (site: HostedSite) (ids: int64 list) (value: string) =
    pollUntil (fun () -> ids |> List.forall (fun id -> isNull (site.Group(id, group).UnavailableReason) && valueAt site id = Some value))

/// Writes the key, and waits until these nodes serve it.
let private write (site: HostedSite) (ids: int64 list) (value: string) =
    task {
        let! revision = put (site.Group(ids.Head, group)) "key" value
        do! waitForValue site ids value
        return revision
    }

/// Returns a function that puts a stopped node's directory back. Without `place`, the node cannot see a copy.
let private snapshotVolume (site: HostedSite) (id: int64) =
    let path = site.PathOf id
    let copy = $"{path}-snapshot"
    copyDirectory path copy
    File.Delete(Path.Combine(copy, "place"))

    fun () ->
        Directory.Delete(path, true)
        copyDirectory copy path

let private remembered (site: HostedSite) (peer: int64) (id: int64) =
    use file = new PositionFile(Path.Combine(site.PathOf peer, "peers"))
    List.sum [ for struct (_, disk) in file.List() -> if disk.Tag = id then disk.Position else 0L ]

/// Starts stopped nodes, and waits until node 3 remembers that.
let private startInSightOfNode3 (site: HostedSite) (ids: int64 list) =
    task {
        let before = List.map (remembered site 3L) ids
        do! start site ids
        do! pollUntil (fun () -> List.forall2 (fun id position -> remembered site 3L id > position) ids before)
    }

let private lostRevisions (site: HostedSite) =
    [ for id in all do
          for copy in site.Node(id).Host.ReplacedCopies do
              if copy.History.HasLostRevisions then id, copy.History.FirstRevision ]

/// A site of three, all of whose nodes have the value "old".
let private onSite (name: string) (engine: ConsensusEngine) (test: HostedSite -> Task<unit>) =
    taskCase $"{name} ({engine})" (fun () ->
        task {
            use directory = new TempDirectory()
            use site = new HostedSite(directory.Path, 3L, engine)
            do! site.Start group
            let! _ = write site all "old"
            do! test site
        })

let private crashedNode engine =
    onSite "a node that has crashed has what it had served, without a leader" engine (fun site ->
        task {
            do! site.Table(1L, group).FlushAsync()
            do! site.Table(2L, group).FlushAsync()
            let! _ = write site all "new"
            do! each site.Crash all
            File.Delete(Path.Combine(site.PathOf 2L, "log", "COMMITTED"))
            do! each site.StartNode all
            let canServe = [ for id in all -> site.Node(id).Host.CanServeLocalCopy(group, false) ]
            Expect.equal canServe [ true; false; true ] "after a flush; without the commit index; without any flush"
            do! startGroups site [ 1L ]
            Expect.equal (valueAt site 1L) (Some "new") "the value"
        })

/// Only nodes 1 and 2 have the write, and both are down. Node 2 is back on a volume that node 3 knows to be old.
let private forgetAcknowledgedWrite (site: HostedSite) =
    task {
        site.HasDurableDisks <- false
        do! site.Stop 2L
        let restore = snapshotVolume site 2L
        do! startInSightOfNode3 site [ 2L ]
        do! site.Stop 3L
        let! _ = write site [ 1L; 2L ] "acknowledged"
        do! each site.Crash [ 1L; 2L ]
        restore ()
    }

/// Node 3 runs, and node 2 does not.
let private expectRecovery (site: HostedSite) =
    task {
        let returning = site.StartNode 2L
        do! site.WaitForProgress(2L, "its disk has gone back")
        do! site.WaitForProgress(2L, "regatta site recover")
        do! site.StartNode 1L
        do! returning
        do! startGroups site all
        do! waitForValue site all "acknowledged"
        Expect.isEmpty (lostRevisions site) "lost revisions"
    }

let private peerKnows =
    onSite "a node on an old volume recovers before it votes, if a running peer knows" ConsensusEngine.Raft (fun site ->
        task {
            do! forgetAcknowledgedWrite site
            do! start site [ 3L ]
            do! expectRecovery site
        })

let private peerComesLater engine =
    onSite "a node on an old volume stops before it votes, if a peer that knows starts later" engine (fun site ->
        task {
            do! forgetAcknowledgedWrite site
            // Starts without peers must not make the disk look newer.
            do! start site [ 2L ]
            do! site.Stop 2L
            do! start site [ 2L ]
            let term = site.Group(2L, group).Term
            do! start site [ 3L ]
            let! cause = awaitResult (site.Node(2L).Host.FatalFailure)
            Expect.stringContains cause "gone back" "why the node stops"
            Expect.equal (site.Group(2L, group).Term) term "its term"
            do! site.Crash 2L
            do! expectRecovery site
        })

let private nobodyKnows (isCompacted: bool) =
    let name =
        $"if no running peer knows of an old volume, a crashed node quarantines the lost write (log compacted: {isCompacted})"

    onSite name ConsensusEngine.Raft (fun site ->
        task {
            site.HasDurableDisks <- false
            do! each site.Stop all
            let restore = snapshotVolume site 2L
            do! start site [ 1L; 2L ]
            let! lost = write site [ 1L; 2L ] "acknowledged"
            do! each site.Crash [ 1L; 2L ]
            restore ()
            do! start site [ 2L; 3L ]

            // A later term than node 1 has, so that it cannot win.
            while site.Group(2L, group).Term < 8L do
                let! leader = site.WaitForLeader(group, [ 2L; 3L ])
                let! _ = awaitResult (site.Group(leader, group).MoveLeaderAsync(5L - leader, Threading.CancellationToken.None).AsTask())
                ()

            let! _ = write site [ 2L; 3L ] "forked"

            for id in (if isCompacted then [ 2L; 3L ] else []) do
                do! pollUntilAsync (site.Table(id, group).TryCompactLogAsync)

            do! start site [ 1L ]
            do! waitForValue site all "forked"
            do! pollUntil (fun () -> not (lostRevisions site).IsEmpty)
            Expect.equal (lostRevisions site) [ 1L, lost ] "the node and the first revision"
            Expect.isFalse (site.Node(2L).Host.FatalFailure.IsCompleted) "node 2 has stopped"
        })

let private wholeSite =
    onSite "a site goes on if all its volumes come from snapshots of different moments" ConsensusEngine.Raft (fun site ->
        task {
            site.HasDurableDisks <- false
            do! each site.Stop [ 1L; 2L ]
            let earlier = List.map (snapshotVolume site) [ 1L; 2L ]
            do! startInSightOfNode3 site [ 1L; 2L ]
            do! each site.Stop all
            earlier |> List.iter (fun restore -> restore ())
            do! site.StartNode 3L
            do! each site.StartNode [ 1L; 2L ]
            do! startGroups site all
            let! _ = write site all "later"
            Expect.exists all (fun id -> site.Node(id).Directory.MayLackWrites) "a node knows that writes may be lost"
        })

let private powerLoss =
    onSite "a power loss is not mistaken for an old volume" ConsensusEngine.Raft (fun site ->
        task {
            do! site.Stop 1L
            let unsynced = [ for name in [ "log/SYNCED"; "log/COMMITTED"; "peers" ] -> Path.Combine(site.PathOf 1L, name) ]
            let earlier = [ for path in List.filter File.Exists unsynced -> path, File.ReadAllBytes path ]
            do! startInSightOfNode3 site [ 1L ]
            let identity, before = site.Node(1L).Directory.Identity, remembered site 3L 1L
            let! _ = write site all "new"
            do! pollUntil (fun () -> remembered site 3L 1L > before)
            do! site.Crash 1L
            earlier |> List.iter (fun (path, content) -> File.WriteAllBytes(path, content))
            do! startInSightOfNode3 site [ 1L ]
            Expect.equal (site.Node(1L).Directory.Identity.StoreId) identity.StoreId "the id of its data directory"
            do! waitForValue site all "new"
        })

let private peerAnswering (reply: ReadOnlyMemory<byte> -> ReadOnlyMemory<byte>) =
    { new IPeer with
        member _.NodeId = 3L
        member _.IsConnected = true
        member _.Connection = null
        member _.TimeSinceLastMessage = TimeSpan.Zero
        member _.CallAsync(_, _, request, _) = Task.FromResult(reply request) }

let private exchange peer disk position = PeerDiskMemory.ExchangeAsync(peer, disk, position, Threading.CancellationToken.None)

let private replacedDisk =
    taskCase "a peer takes every state of a disk for old, once its node has reported another disk" (fun () ->
        task {
            use directory = new TempDirectory()
            use file = new PositionFile(directory.PathOf "peers")
            let memory = PeerDiskMemory file
            let from node = peerAnswering (fun request -> memory.Handle(node, request))
            let! _ = exchange (from 1L) 10L 5L
            let! _ = exchange (from 2L) 20L 7L
            let! unknown = exchange (from 2L) 21L 0L
            let! afterQuestion = exchange (from 2L) 20L 0L
            let! _ = exchange (from 2L) 21L 1L
            let! afterReport = exchange (from 2L) 20L 0L
            let! ofOtherNode = exchange (from 1L) 10L 0L
            Expect.equal (unknown, afterQuestion, afterReport, ofOtherNode) (0L, 7L, Int64.MaxValue, 5L) "the positions"
        })

let private olderPeer =
    taskCase "a peer of 1.0.0-rc.3, which replies with its site, remembers nothing" (fun () ->
        task {
            let site = Array.append [| 2uy; 1uy |] (Array.create 48 9uy)
            let! position = exchange (peerAnswering (fun _ -> ReadOnlyMemory site)) 10L 0L
            Expect.equal position 0L "the position"
        })

let tests =
    testList
        "disks that went back"
        [ for engine in [ ConsensusEngine.Raft; DotNextEngine.Instance ] do
              crashedNode engine
              peerComesLater engine
          peerKnows
          nobodyKnows false
          nobodyKnows true
          wholeSite
          powerLoss
          replacedDisk
          olderPeer ]
