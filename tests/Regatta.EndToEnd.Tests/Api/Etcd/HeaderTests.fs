/// The invariants of the header fields that comparisons with etcd must leave out; docs/how-to/etcd.md lists them.
module Regatta.EndToEnd.Tests.Etcd.HeaderTests

open System
open System.Collections.Generic
open System.IO
open System.Threading
open Expecto
open Grpc.Core
open Regatta.Protocol.Etcd
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.EndToEnd.Tests.Etcd.Servers
open Regatta.EndToEnd.Tests.Etcd.Site

let private next (stream: IAsyncStreamReader<'a>) =
    Expect.isTrue (stream.MoveNext(CancellationToken.None).GetAwaiter().GetResult()) "the stream goes on"
    stream.Current

/// The headers of successive calls at one node. A follower site forwards some of them, and answers the others.
let private headers (node: Ports) =
    use client = new EtcdClient(node.Etcd)
    let key = text (string (Guid.NewGuid()))
    let lease = client.Lease.LeaseGrant(LeaseGrantRequest(TTL = 600L), options ())
    use watch = client.Watch.Watch(options ())
    use renewals = client.Lease.LeaseKeepAlive(options ())

    [ "grant", lease.Header
      let read = client.Kv.Range(RangeRequest(Key = key, Serializable = true), options ())
      "serializable read", read.Header
      // As Patroni does, from the revision of its read.
      let create = WatchCreateRequest(Key = key, StartRevision = read.Header.Revision)
      watch.RequestStream.WriteAsync(WatchRequest(CreateRequest = create)).Wait()
      "created watch", (next watch.ResponseStream).Header
      "put", client.Kv.Put(PutRequest(Key = key), options ()).Header
      let changes = next watch.ResponseStream
      Expect.isGreaterThanOrEqual changes.Header.Revision changes.Events[0].Kv.ModRevision "the revision in the header of an event"
      "event", changes.Header
      "linearizable read", client.Kv.Range(RangeRequest(Key = key), options ()).Header
      "member list", client.Cluster.MemberList(MemberListRequest(), options ()).Header
      "transaction", client.Kv.Txn(TxnRequest(), options ()).Header
      renewals.RequestStream.WriteAsync(LeaseKeepAliveRequest(ID = lease.ID)).Wait()
      "renewal", (next renewals.ResponseStream).Header
      let timeToLive = client.Lease.LeaseTimeToLive(LeaseTimeToLiveRequest(ID = lease.ID), options ())
      Expect.isTrue (0L < timeToLive.TTL && timeToLive.TTL <= lease.TTL) $"the remaining TTL, {timeToLive.TTL}"
      "time to live", timeToLive.Header
      "lock", client.Lock.Lock(LockRequest(Name = key, Lease = lease.ID), options ()).Header
      "revocation", client.Lease.LeaseRevoke(LeaseRevokeRequest(ID = lease.ID), options ()).Header
      let status = client.Maintenance.Status(StatusRequest(), options ())
      Expect.equal status.RaftTerm status.Header.RaftTerm "the term of the status"
      "status", status.Header ]

/// Remembers the terms of all nodes.
type private HeaderChecker() =
    let terms = Dictionary<uint64 * uint64, uint64>()

    /// Checks the invariants at all nodes of a site. Returns its cluster id and its lowest term.
    member _.Check(site: Ports list) =
        for node in site do
            (waitUntilWritable node).GetAwaiter().GetResult()

        let observations =
            [ for index, node in List.indexed site do
                  for call, header in headers node do
                      let sender = header.ClusterId, header.MemberId
                      Expect.equal header.MemberId (uint64 index + 1UL) $"member_id of the {call}"
                      Expect.isGreaterThanOrEqual header.RaftTerm (terms.GetValueOrDefault(sender, 1UL)) $"raft_term of the {call}"
                      terms[sender] <- header.RaftTerm
                      header ]

        Expect.allEqual
            (List.map (fun (header: ResponseHeader) -> header.ClusterId) observations)
            observations.Head.ClusterId
            "cluster_id in one site"

        observations.Head.ClusterId, observations |> List.map _.RaftTerm |> List.min

let private twoSites =
    Sites.test "keep their invariants through elections, restarts, promotions and a restore" (fun () ->
        withProcesses (1, 3) [] (fun sites ->
            task {
                use scratch = new TempDirectory()
                let observer = HeaderChecker()
                let ids () = [ for site in [ sites.Leader; sites.Followers ] -> fst (observer.Check site) ]
                let first = ids ()
                Expect.notEqual first[0] first[1] "the sites count their terms separately"
                let _, before = observer.Check sites.Followers
                moveLeader sites.Followers 2
                moveLeader sites.Followers 3
                Expect.isGreaterThan (snd (observer.Check sites.Followers)) before "the term of each node after an election"
                do! sites.Restart 3
                do! sites.Restart 0
                Expect.equal (ids ()) first "cluster_id after elections and restarts"
                regatta sites.Follower [ "site"; "promote"; "--yes" ]
                Expect.equal (ids ()) first "cluster_id after a planned promotion"
                regatta sites.Follower [ "backup"; "create"; scratch.PathOf "backup" ]
                regatta sites.Follower [ "backup"; "restore"; scratch.PathOf "backup"; "--replace"; "--yes" ]
                let restored = ids ()
                Expect.hasLength (List.distinct (first @ restored)) 4 "cluster_id after a restore"

                for node in sites.Nodes.Tail do
                    do! node.Process.Kill()

                let survivor = sites.Leader.Head
                let request = [ $"http://127.0.0.1:{survivor.Etcd}/v3/watch"; "-d"; """{"create_request":{"key":"YQ=="}}""" ]
                use watch = new BackgroundProcess("curl", [ "-sSN"; "--noproxy"; "*"; "-w"; "ended" ] @ request)
                do! watch.WaitUntil("the watch", (fun () -> not watch.Lines.IsEmpty))
                regatta survivor [ "site"; "promote"; "--force"; "--old-leader-stopped"; "--accept-loss"; "--yes" ]
                Expect.notEqual (fst (observer.Check sites.Leader)) restored[0] "cluster_id after a forced promotion"
                regatta survivor [ "kv"; "put"; "a"; "1" ]
                do! watch.WaitUntil("the watch continues", (fun () -> watch.Lines |> List.exists _.Contains("\"events\"")))
                regatta survivor [ "backup"; "restore"; scratch.PathOf "backup"; "--replace"; "--yes" ]
                do! until "the end of the gateway's response" (fun () -> List.last watch.Lines = "ended")
                Expect.stringContains watch.Lines[2] "\"compact_revision\"" "the last message of the watch"
            }))

let private copied =
    Sites.test "have a new cluster_id when the leader site continues from a copied directory with a lower term" (fun () ->
        withProcesses (1, 0) [] (fun sites ->
            task {
                let observer = HeaderChecker()
                do! sites.Restart(0, (fun data -> Machine.runOrFail "cp" [ "-a"; data; $"{data}-copy" ] |> ignore))
                do! sites.Restart 0
                let cluster, term = observer.Check sites.Leader

                let restore data =
                    Directory.Delete(data, recursive = true)
                    Directory.Move($"{data}-copy", data)

                do! sites.Restart(0, restore)
                let newCluster, newTerm = observer.Check sites.Leader
                Expect.isLessThan newTerm term "raft_term"
                Expect.notEqual newCluster cluster "cluster_id"
            }))

let tests = testList "headers" [ twoSites; copied ]
