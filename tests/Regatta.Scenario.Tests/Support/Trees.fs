/// Sites in a tree, and clients that check what one of them shows.
module Regatta.Scenario.Tests.Trees

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Sites

let upstreams (nodes: Node list) = [ "--replication.leader-address"; nodes |> List.map _.ReplicationAddress |> String.concat "," ]

/// A follower site of one node that is ready.
let startFollowerOf (fleet: Fleet) (name: string) (upstreamNodes: Node list) (options: string list) =
    task {
        let node = fleet.Site("follower", 1, [ "--site-name"; name ] @ options).Head
        do! node.Start(upstreams upstreamNodes)
        return node
    }

/// Options with which a site reaches the target only by a link of its own.
let viaLink (link: Link) (target: Node) =
    link.ForwardTo(Some target.Ports.Replication)
    [ "--replication.connect-to"; $"{Uri(target.ReplicationAddress).Authority}={Uri(link.Address).Authority}" ]

/// Options with which a site cannot reach the targets.
let withoutRouteTo (targets: Node list) =
    [ "--replication.connect-to"
      String.concat "," [ for node in targets -> $"{Uri(node.ReplicationAddress).Authority}=127.0.0.1:1" ] ]

let private reportOf (node: Node) =
    task {
        let! all = V1Ext.Site.SiteClient(node.V1).SitesAsync(V1Ext.SitesRequest(), withTestTimeout ())
        return all.Sites[0]
    }

/// Waits until a site reports this upstream.
let waitForUpstream (upstream: Node) (node: Node) =
    until "the site has the expected upstream" (fun () ->
        task {
            let! reports = Task.WhenAll [| reportOf upstream; reportOf node |]
            return reports[0].Id = reports[1].Upstream
        })

/// Waits until the replication of a table is interrupted for this reason.
let waitForInterruption (reason: string) (node: Node) =
    until $"replication says: {reason}" (fun () ->
        task {
            let! following = V1Ext.Site.SiteClient(node.V1).FollowingAsync(V1Ext.FollowingRequest(), withTestTimeout ())
            return following.Tables |> Seq.exists (fun table -> table.Following.Reason.Contains reason)
        })

/// Waits until a node has the addresses of these sites.
let waitForAddresses (node: Node) (sites: string list) =
    task {
        for site in sites do
            do! untilPrints $"site {site} answers" (fun () -> node.Run "site promote --force --dry-run")
    }

/// Writes at one site, and waits until the others have it.
let writeAndReplicate (source: Node) (others: Node list) =
    task {
        let! revision = source.Put("spread", "")

        for node in others do
            do! node.WaitForRevision revision
    }

/// Runs `faults` while one site writes and another one watches and reads. The watch must get each write once and in order, and no read
/// may lack a write that is older than its staleness.
let observeDuring (writer: Node) (reader: Node) (faults: unit -> Task<unit>) =
    task {
        use watch = Etcd.Watch.WatchClient(reader.Etcd).Watch(deadline = deadlineIn (3.0 * testTimeout))
        do! watch.RequestStream.WriteAsync(Etcd.WatchRequest(CreateRequest = Etcd.WatchCreateRequest(Key = bytes "watched")))
        let! _ = watch.ResponseStream.MoveNext CancellationToken.None
        let elapsed = stopwatch ()
        let written = ResizeArray<int64 * int64>()
        let running = faults ()
        let mutable stalest = 0L

        while not running.IsCompleted do
            let! revision = writer.Put("watched", "")
            let requestedAt = int64 (elapsed().TotalMilliseconds)
            written.Add((revision, requestedAt))

            use read =
                V1.KV.KVClient(reader.V1).RangeAsync(V1.RangeRequest(Table = bytes "default", Key = bytes "watched"), withTestTimeout ())

            let! reply = read.ResponseAsync

            match read.GetTrailers().GetValue "regatta-staleness-ms" with
            | null -> ()
            | bound ->
                stalest <- max stalest (int64 bound)
                let due = written |> Seq.filter (fun (_, at) -> at < requestedAt - int64 bound) |> Seq.map fst |> Seq.fold max 0L
                Expect.isGreaterThanOrEqual (int64 reply.Header.Revision) due $"the revision of a read that is {bound} ms stale"

            do! sleep 50.

        do! running
        let events = ResizeArray()

        while not (events.Contains(fst (Seq.last written))) do
            let! isOpen = watch.ResponseStream.MoveNext CancellationToken.None
            Expect.isTrue (isOpen && not watch.ResponseStream.Current.Canceled) "the watch goes on"
            events.AddRange(watch.ResponseStream.Current.Events |> Seq.map _.Kv.ModRevision)

        Expect.sequenceEqual events (Seq.map fst written) "the revisions of the events"
        Expect.isGreaterThan stalest 0L "reads have reported their staleness"
    }
