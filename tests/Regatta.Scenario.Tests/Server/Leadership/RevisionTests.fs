/// R1: a revision number never gets a second meaning.
module Regatta.Scenario.Tests.RevisionTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Sites

let private margin = 100_000_000L

let private putMany (node: Node) count =
    task {
        let mutable revision = 0L

        for index in 1..count do
            let! written = node.Put("key", string index)
            revision <- written

        return revision
    }

/// Opens a watch of `key` through each API. The result waits until both have ended, and returns the revisions from which they may start.
let private watch (node: Node) (start: int64) =
    task {
        let etcd = Etcd.Watch.WatchClient(node.Etcd).Watch(withTestTimeout ())

        do!
            etcd.RequestStream.WriteAsync(
                Etcd.WatchRequest(CreateRequest = Etcd.WatchCreateRequest(Key = bytes "key", StartRevision = start))
            )

        let nativeWatch = V1.KV.KVClient(node.V1).Watch(withTestTimeout ())
        let create = V1.CreateWatch(WatchId = 1L, Table = bytes "default", Key = bytes "key", StartRevision = uint64 start)
        do! nativeWatch.RequestStream.WriteAsync(V1.WatchRequest(Create = create))
        let! _ = etcd.ResponseStream.MoveNext CancellationToken.None
        let! _ = nativeWatch.ResponseStream.MoveNext CancellationToken.None

        return
            fun () ->
                task {
                    use etcd = etcd
                    use nativeWatch = nativeWatch
                    let! _ = etcd.ResponseStream.MoveNext CancellationToken.None
                    let! _ = nativeWatch.ResponseStream.MoveNext CancellationToken.None

                    let oldest =
                        nativeWatch.ResponseStream.Current.End |> Option.ofObj |> Option.map (fun ended -> int64 ended.OldestRevision)

                    return etcd.ResponseStream.Current.CompactRevision, defaultArg oldest 0L
                }
    }

/// Expects watches to end as compacted at a history break.
let private expectCompacted (breakRevision: int64) (reason: string) (ended: unit -> Task<int64 * int64>) =
    task {
        let! revisions = ended ()
        Expect.equal revisions (breakRevision, breakRevision) reason
    }

let private grant (node: Node) (seconds: int64) =
    task {
        let! lease = Etcd.Lease.LeaseClient(node.Etcd).LeaseGrantAsync(Etcd.LeaseGrantRequest(TTL = seconds), withTestTimeout ())
        return lease.ID
    }

/// The seconds that a renewal gives.
let private renew (node: Node) (lease: int64) =
    task {
        use call = Etcd.Lease.LeaseClient(node.Etcd).LeaseKeepAlive(withTestTimeout ())
        do! call.RequestStream.WriteAsync(Etcd.LeaseKeepAliveRequest(ID = lease))
        let! _ = call.ResponseStream.MoveNext CancellationToken.None
        return call.ResponseStream.Current.TTL
    }

let private promoteByForce (node: Node) (options: string) = node.Run $"site promote --force --yes {options}" |> succeeds

let private restore =
    onRealNodes "a restored table continues above the replaced one, and watches at both sites end as compacted" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower leader
            let! lease = grant leader 600L
            let! saved = leader.Put("key", "saved", lease)
            do! leader.Run $"""backup create {fleet.Path "backups"}""" |> succeeds
            let! last = putMany leader 12
            do! follower.WaitForRevision last
            let! atLeader = watch leader (last + 1L)
            let! atFollower = watch follower (last + 1L)

            do! leader.Run $"""backup restore --replace --yes {fleet.Path "backups"}""" |> succeeds
            let! next = leader.Put("other", "1")
            Expect.isGreaterThan next (last + margin) "the next revision"
            do! atLeader |> expectCompacted (next - 1L) "an open watch at the leader site"
            do! follower.WaitForRevision next
            let! late = watch follower (saved + 1L)
            do! late |> expectCompacted (next - 1L) "a watch from the backup's revision"

            try
                do! atFollower |> expectCompacted (next - 1L) "an open watch at the follower site"
            with :? RpcException as error when error.StatusCode = StatusCode.Unavailable ->
                () // The table had not arrived. An etcd client then opens the watch again, as above.

            let! remainingTtl = renew follower lease
            Expect.equal remainingTtl 0L "a lease from the backup cannot be renewed"
            let! value = follower.Run "kv get key" |> output
            Expect.equal value "saved" "but keeps its key for its full time"

            do! leader.Run $"""backup restore --replace --yes --bump-revision 9000000000000 {fleet.Path "backups"}""" |> succeeds
            let! bumped = leader.Put("other", "2")
            Expect.isGreaterThan bumped (next + 9_000_000_000_000L) "with --bump-revision"
            do! leader.Run "table delete --yes default" |> succeeds
            do! leader.Run "table create default" |> succeeds
            let! recreated = follower.Put("other", "3")
            Expect.isGreaterThan recreated bumped "a table that is created again continues above the deleted one"
        })

let private forcedPromotion =
    onRealNodes "a forced promotion continues above the lost revisions, and tells watches, sessions and holders of leases" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower(leader, [ "--raft.trace-dir"; fleet.Path "traces" ])
            let! lease = grant leader 600L
            let! shared = leader.Put("lock", "held", lease)
            do! follower.WaitForRevision shared
            let early, late = fleet.Path "early", fleet.Path "late"
            do! leader.Run $"kv get --session {early} lock" |> succeeds
            leader.Link.Close()
            let! lostRevision = putMany leader 12
            do! leader.Run $"kv get --session {late} key" |> succeeds
            IO.File.Copy(late, fleet.Path "writer")
            do! leader.Stop()
            let! behind = watch follower (shared + 1L)
            let! ahead = watch follower (lostRevision + 1L)

            do! promoteByForce follower ""
            let! next = follower.Put("key", "new")
            let breakRevision = next - 1L
            Expect.isGreaterThan breakRevision (lostRevision + margin) "the next revision"
            Expect.isLessThan next (1L <<< 53) "exact in JSON"
            do! behind |> expectCompacted 0L "a watch that was up to date at this site gets its event"
            do! ahead |> expectCompacted breakRevision "a watch that had seen the lost revisions"
            let! atBreak = watch follower breakRevision
            do! atBreak |> expectCompacted 0L "a watch from the revision of a list gets its event"

            do! follower.Run $"kv get --session {early} lock" |> succeeds
            let! refused = follower.Run $"kv get --session {late} key"
            Expect.stringContains refused.Errors "discarded in a history break" "a session that has seen a lost write"
            do! follower.Run $"kv get --session {late} key" |> succeeds
            let! refused = follower.Run $"""kv put --session {fleet.Path "writer"} key unaware"""
            Expect.stringContains refused.Errors "discarded in a history break" "a write of such a session"
            let! revert = follower.Run $"table revert default --dry-run --to {lostRevision}"
            Expect.stringContains revert.Errors "discarded" "a lost revision has no content"

            let! remainingTtl = renew follower lease
            Expect.equal remainingTtl 0L "a lease from before cannot be renewed"
            let! later = grant follower 600L
            let! remainingTtl = renew follower later
            Expect.isGreaterThan remainingTtl 0L "a new one can"

            do! follower.Run "table create unknown" |> succeeds
            let! first = follower.Run "kv put -t unknown -o json a 1" |> output
            Expect.isMatch first @"""revision"": ?\d{13,14}" "the lost site may have had a table of that name"

            do! follower.Stop()
            do! follower.Start()
            leader.Launch()
            do! leader.WaitForRevision next

            do!
                until "the former leader site lists the lost writes" (fun () ->
                    task {
                        let! surplus = leader.Run "site surplus" |> output
                        return surplus.Contains $" {lostRevision} "
                    })

            let! after = leader.Put("key", "newer")
            Expect.equal after (next + 1L) "one break was enough"
        })

let private surplusOfRestored =
    simulated "surplus writes of a restored table are listed under the table's name" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! _ = leader.Put("key", "saved")
            do! leader.Run $"""backup create {fleet.Path "backups"}""" |> succeeds
            do! leader.Run $"""backup restore --replace --yes {fleet.Path "backups"}""" |> succeeds
            let! follower = fleet.Follower leader
            let! shared = leader.Put("key", "kept")
            do! follower.WaitForRevision shared
            leader.Link.Close()
            follower.Link.Close()
            let! lostRevision = leader.Put("key", "lost")
            do! promoteByForce follower ""
            let! next = follower.Put("key", "new")

            for site in [ leader; follower ] do
                site.Reconnect()

            do! leader.WaitForRevision next

            do!
                until "the former leader site lists the lost write" (fun () ->
                    task {
                        let! surplus = leader.Run "site surplus --table default" |> output
                        return surplus.Contains $" {lostRevision} "
                    })
        })

let private surplusOfPurged =
    onRealNodes "surplus writes keep their bytes, and those of purged revisions are listed with a warning" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower leader
            let! shared = leader.Put("shared", "kept")
            do! follower.WaitForRevision shared
            do! follower.Stop()
            do! runAll leader.Run [ @"kv put \xfe \xff --escaped"; "kv put password secret"; "kv del password"; "kv put later 1" ]
            let! _ = leader.Run $"table purge default --through {shared + 3L} --yes --wait-timeout 1ms"

            do!
                until "the history is purged" (fun () ->
                    task {
                        let! history = leader.Run "kv history password"
                        return not (history.Output.Contains "secret")
                    })

            do! leader.Stop()
            follower.Launch()
            do! untilPrints "kept" (fun () -> follower.Run "kv get shared")
            do! promoteByForce follower ""
            leader.Launch()
            do! untilPrints "later" (fun () -> leader.Run "site surplus")
            let! surplus = leader.Run "site surplus -o jsonl"
            Expect.stringContains surplus.Output "\"key_b64\":\"/g==\",\"change\":\"put\",\"value_b64\":\"/w==\"" "the purged revision"
            Expect.isFalse (surplus.Output.Contains "secret" || surplus.Output.Contains "shared") surplus.Output
            Expect.stringContains surplus.Errors "table default: the list may be incomplete" "the warning"
        })

let private library =
    simulated "the client library starts a new session after a history break, and tells the application" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower leader
            let! shared = leader.Put("key", "kept")
            do! follower.WaitForRevision shared
            leader.Link.Close()
            let front = fleet.Link()
            front.ForwardTo(Some leader.Ports.Clients)
            let reasons = ResizeArray<string>()
            let endpoints = Regatta.Client.ClientOptions.Of(front.Address).Endpoints

            let options =
                Regatta.Client.ClientOptions(Endpoints = endpoints, Timeout = testTimeout, SessionRestarted = Action<string> reasons.Add)

            use client = newClient options
            let put = V1.PutRequest(Table = bytes "default", Key = bytes "key", Value = bytes "lost")
            let! _ = client.Kv.PutAsync(put, CancellationToken.None)
            do! leader.Stop()
            front.ForwardTo(Some follower.Ports.Clients)
            do! promoteByForce follower ""
            let! read = client.Kv.RangeAsync(V1.RangeRequest(Table = bytes "default", Key = bytes "key"), CancellationToken.None)
            Expect.equal (read.Kvs[0].Value.ToStringUtf8()) "kept" "the read is answered"
            Expect.stringContains (Seq.exactlyOne reasons) "discarded" "the reason"
        })

let private twoLeaders =
    simulated "two sites that were promoted at once continue above the revisions of both" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! first = fleet.Follower leader
            let! second = fleet.Follower leader

            // Each site learns the addresses of the others.
            for site in [ first; second; leader ] do
                do! site.Run "site promote" |> succeeds

            let! shared = leader.Put("key", "shared")
            do! first.WaitForRevision shared
            do! second.WaitForRevision shared
            do! leader.Stop()
            first.Link.Close()
            second.Link.Close()

            let id (node: Node) =
                let identity = Text.Json.Nodes.JsonNode.Parse(IO.File.ReadAllText(IO.Path.Combine(node.Data, "node.json")))
                Guid.Parse(string ((nonNull identity)["storeId"]))

            // Of two epochs with one number, that of the higher site id wins. The loser gets the higher revisions.
            let loser, winner = if id first < id second then first, second else second, first
            do! promoteByForce loser "--bump-revision 1000000000000"
            let! highest = loser.Put("key", "loser")
            do! promoteByForce winner ""
            let! lower = winner.Put("key", "winner")
            Expect.isLessThan lower highest "the sites know nothing of each other"

            for site in [ first; second ] do
                site.Reconnect()

            do! loser.WaitForRevision(highest + 1L)

            let! value = loser.Run "kv get key" |> output
            Expect.equal value "winner" "the loser has the winner's table"
            let! next = winner.Put("key", "both")
            Expect.isGreaterThan next highest "the winner continues above both"
        })

let private copied =
    onRealNodes
        "a leader site that continues from a copied directory jumps, and a follower site that is ahead adopts its table"
        (fun fleet ->
            task {
                let! leader = fleet.Leader()
                let! follower = fleet.Follower leader
                let! _ = leader.Put("key", "copied")
                do! leader.Stop()
                let restore = leader.CopyDisk()
                do! leader.Start()
                let! lostRevision = putMany leader 5
                do! follower.WaitForRevision lostRevision
                do! leader.Stop()
                restore ()
                do! leader.StartUnawareOf [ follower ]
                let! next = leader.Put("other", "1")
                Expect.isGreaterThan next (lostRevision + margin) "the next revision"

                do!
                    until "the follower site adopts the table" (fun () ->
                        task {
                            let! adopted = follower.Run "table adopt --yes default"
                            return adopted.Code = 0
                        })

                let! value = follower.Run "kv get key" |> output
                Expect.equal value "copied" "the leader site's value"
                do! leader.Stop()
                do! leader.Start()
                let! after = leader.Put("other", "2")
                Expect.equal after (next + 1L) "neither the adoption nor a restart makes another break"
            })

let private copiedEarly =
    simulated "a table jumps if its directory was copied between its creation and its first revision" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            do! runAll leader.Run [ "table delete --yes default"; "table create default"; "table delete --yes default" ]
            let create () : Task = V1.Tables.TablesClient(leader.V1).CreateAsync(V1.CreateTableRequest(Name = "default")).ResponseAsync
            do! fleet.StopAt("opened at revision 0", leader, create)
            let restore = leader.CopyDisk()
            do! leader.Start()
            let! lostRevision = putMany leader 5
            do! leader.Stop()
            restore ()
            do! leader.Start()
            let! next = leader.Put("other", "1")
            Expect.isGreaterThan next lostRevision "the next revision"
        })

let private twoBreaks =
    simulated "a lost revision is refused after a second history break, and a kept one is not" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! keptRevision = leader.Put("key", "kept")

            for _ in 1..2 do
                do! leader.Stop()
                let restore = leader.CopyDisk()
                do! leader.Start()
                let! _ = leader.Put("key", "lost")
                do! leader.Stop()
                restore ()
                do! leader.Start()

            for command in [ "kv get key --min-revision"; "table revert default key --to" ] do
                let! refused = leader.Run $"{command} {keptRevision + 1L}"
                Expect.stringContains refused.Errors "discarded" command
                do! leader.Run $"{command} {keptRevision}" |> succeeds
        })

let private restoredUnnoticed =
    simulated "a table that a replaced leader site has restored continues above its revisions when the sites meet" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower leader
            let! shared = leader.Put("key", "shared")
            do! follower.WaitForRevision shared
            do! leader.Run $"""backup create {fleet.Path "backups"}""" |> succeeds

            // Each site learns the address of the other.
            for site in [ follower; leader ] do
                do! site.Run "site promote" |> succeeds

            leader.Link.Close()
            follower.Link.Close()
            do! promoteByForce follower ""
            do! leader.Run $"""backup restore --replace --yes {fleet.Path "backups"}""" |> succeeds
            let! highest = leader.Put("key", "lost")
            follower.Reconnect()
            do! leader.WaitForRevision(highest + 1L)
            let! next = follower.Put("key", "new")
            Expect.isGreaterThan next highest "the new leader site's revisions"
        })

let private recoveredUnnoticed =
    simulated "a table that the successor has recreated continues above a break that the replaced site has made" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower leader
            do! leader.Stop()
            follower.Link.Close()
            do! runAll follower.Run [ "site promote --force --yes"; "table delete default --yes"; "table create default" ]
            let! recreated = follower.Put("key", "kept")
            let timer = stopwatch ()
            do! until "the clock has advanced" (fun () -> task { return timer().TotalSeconds > 1. })
            do! follower.Stop()
            leader.CopyDisk () ()
            do! leader.Start()
            let! highest = leader.Put("key", "lost")
            Expect.isGreaterThan highest recreated "the replaced site's revision"
            do! follower.Start()
            do! untilPrints "kept" (fun () -> leader.Run "kv get key")
            let! next = follower.Put("key", "new")
            Expect.isGreaterThan next highest "the leader site's revisions"
        })

let private waiter =
    simulated "a lock that was awaited across a history break is not granted with its old fencing number" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower leader
            let! holding = grant follower 600L
            let! waiting = grant follower 600L
            let locks = Etcd.Lock.LockClient follower.Etcd
            let! heldLock = locks.LockAsync(Etcd.LockRequest(Name = bytes "lock", Lease = holding), withTestTimeout ())
            let awaited = locks.LockAsync(Etcd.LockRequest(Name = bytes "lock", Lease = waiting), withTestTimeout ()).ResponseAsync
            do! follower.WaitForRevision(heldLock.Header.Revision + 1L)
            do! leader.Stop()
            do! promoteByForce follower ""
            let! _ = locks.UnlockAsync(Etcd.UnlockRequest(Key = heldLock.Key), withTestTimeout ())
            let! _ = Task.WhenAny awaited
            Expect.isTrue awaited.IsFaulted "the waiting call fails"
            let status = ((nonNull awaited.Exception).InnerExceptions[0] :?> RpcException).Status
            Expect.notEqual status.StatusCode StatusCode.DeadlineExceeded "and not by its deadline"
        })

let private fencing =
    simulated "fencing numbers rise across a forced promotion, and a lock from before it ends with its lease" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower leader

            let lock (node: Node) (name: string) (seconds: int64) =
                task {
                    let! lease = grant node seconds
                    let request = Etcd.LockRequest(Name = bytes name, Lease = lease)
                    let! heldLock = Etcd.Lock.LockClient(node.Etcd).LockAsync(request, withTestTimeout ())
                    let! key = Etcd.KV.KVClient(node.Etcd).RangeAsync(Etcd.RangeRequest(Key = heldLock.Key), withTestTimeout ())
                    return key.Kvs[0].CreateRevision
                }

            let! shared = lock leader "kept" 10L
            do! follower.WaitForRevision shared
            leader.Link.Close()
            let! _ = putMany leader 12
            let! lostLock = lock leader "lost" 600L
            do! leader.Stop()
            do! promoteByForce follower ""

            for name in [ "lost"; "kept" ] do
                let! next = lock follower name 600L
                Expect.isGreaterThan next lostLock $"the next fencing number of the lock that was {name}"
        })

let private repeated =
    simulated "a table that is recreated in quick succession does not outrun the clock" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let tables = V1.Tables.TablesClient leader.V1

            for _ in 1..10 do
                let! _ = tables.DeleteAsync(V1.DeleteTableRequest(Name = "default"), withTestTimeout ())
                let! _ = tables.CreateAsync(V1.CreateTableRequest(Name = "default"), withTestTimeout ())
                let! revision = leader.Put("key", "value")
                Expect.isLessThan revision (Regatta.Core.RevisionClock.RevisionAt(now().AddSeconds 0.1)) "the revision"
        })

let private imported =
    simulated "an import whose revision is ahead of the clock is refused" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            use call = V1Ext.Import.ImportClient(leader.V1).Load(withTestTimeout ())
            do! call.RequestStream.WriteAsync(V1Ext.ImportLoadRequest(Table = "imported", Source = "etcd", Revision = pown 10L 15))

            try
                let! _ = call.ResponseStream.MoveNext CancellationToken.None
                failtest "it was imported"
            with :? RpcException as error ->
                Expect.stringContains error.Status.Detail "is too high" "the error"
        })

let private unsetClock =
    simulated "a forced promotion and a restore are refused under a clock before 2026, unless the operator bumps revisions" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower leader
            let backups = fleet.Path "backups"
            do! leader.Run $"backup create {backups}" |> succeeds
            do! leader.Stop()
            do! follower.Stop()
            follower.ClockSkew <- now().AddYears(2025 - now().Year) - now ()
            do! follower.Start()

            for line in [ "site promote --force --yes"; $"backup restore --replace --yes {backups}" ] do
                let! refused = follower.Run line
                Expect.stringContains refused.Errors "clock shows the year 2025" line
                do! follower.Run $"{line} --bump-revision 1000000000000" |> succeeds

            let! revision = follower.Put("key", "value")
            Expect.isGreaterThan revision 2_000_000_000_000L "the revision after both bumps"
        })

let private planned =
    onRealNodes "a planned promotion continues with the next revisions" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower leader
            let! before = leader.Put("a", "1")
            do! follower.WaitForRevision before
            do! follower.Run "site promote" |> succeeds
            let! after = leader.Put("a", "2")
            Expect.equal after (before + 2L) "only the epoch has taken a revision"
        })

let tests =
    testList
        "revisions"
        [ Tier.medium repeated
          imported
          copiedEarly
          twoBreaks
          Tier.medium recoveredUnnoticed
          Tier.medium unsetClock
          Tier.medium forcedPromotion
          Tier.medium surplusOfPurged
          Tier.medium surplusOfRestored
          yield! List.map Tier.medium [ restore; library; twoLeaders; restoredUnnoticed; copied; waiter; fencing; planned ] ]
