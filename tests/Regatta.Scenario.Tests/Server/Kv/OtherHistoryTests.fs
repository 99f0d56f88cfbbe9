/// Sessions and watches that come from another history of their table (docs/design/failover.md#clients-from-another-history).
module Regatta.Scenario.Tests.OtherHistoryTests

open System
open System.IO
open System.Net
open System.Net.Http
open System.Text.Json
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Client
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Sites

let private promote = "site promote --force --yes"
let private unknownHistory = "leader site does not know of"

/// `us` was promoted while it was cut off. `eu` still leads, and `ap` follows it.
[<NoComparison>]
type private Sites = { Eu: Node; Us: Node; Ap: Node }

let private splitWith (options: string) (name: string) (body: Fleet -> Sites -> Task<unit>) =
    onlySimulated name (fun fleet ->
        task {
            let! eu = fleet.Leader(named "eu")
            let! us = fleet.Follower(eu, named "us")
            do! untilPrints "Healthy: 2 sites" (fun () -> eu.Run "status")
            eu.Link.Close()
            us.Link.Close()
            do! runAll us.Run [ $"{promote} {options}"; $"""kv put key at-us --session {fleet.Path "us"}""" ]
            do! us.Stop()
            eu.Reconnect()
            let! ap = fleet.Follower(eu, named "ap")
            do! runAll eu.Run [ "kv put key at-eu" ]
            do! untilPrints "at-eu" (fun () -> ap.Run "kv get key")
            do! body fleet { Eu = eu; Us = us; Ap = ap }
        })

let private split = splitWith ""

/// Starts `us`, which hears of no other site.
let private restartAlone (sites: Sites) =
    task {
        sites.Eu.Link.Close()
        sites.Ap.Link.Close()
        sites.Us.Launch()
        sites.Us.Link.Close()
        do! untilPrints "at-us" (fun () -> sites.Us.Run "kv get key --consistency global")
    }

let private expectFailure (reason: string) (running: Task<Outcome>) =
    task {
        let! outcome = running
        Expect.stringContains outcome.Errors reason "the error"
        Expect.notEqual outcome.Code 0 "the exit code"
    }

let private headerAt (node: Node) =
    task {
        let request = V1.RangeRequest(Table = bytes "default", Key = bytes "key")
        let! reply = V1.KV.KVClient(node.V1).RangeAsync(request, withTestTimeout ()).ResponseAsync
        return reply.Header
    }

let private watchAfter (header: V1.ResponseHeader) =
    V1.CreateWatch(WatchId = 1L, Table = bytes "default", Key = bytes "key", StartRevision = header.Revision + 1UL, Epoch = header.Epoch)

let private firstMessage (node: Node) (create: V1.CreateWatch) =
    task {
        use call = V1.KV.KVClient(node.V1).Watch(withTestTimeout ())
        do! call.RequestStream.WriteAsync(V1.WatchRequest(Create = create))
        let! _ = call.ResponseStream.MoveNext CancellationToken.None
        return call.ResponseStream.Current
    }

let private expectEnd (reason: string) (running: Task<V1.WatchResponse>) =
    task {
        let! message = running
        Expect.stringContains (string message) $"\"errorReason\": \"{reason}\"" "the first message of the watch"
    }

let private lostPromotion (options: string) (place: string) (nodeOf: Sites -> Node) =
    splitWith options $"a session from a lost promotion {place} is refused, and restarts once after promote --force" (fun fleet sites ->
        task {
            let node, session = nodeOf sites, fleet.Path "us"
            let token = File.ReadAllText session
            do! sites.Eu.Run promote |> succeeds
            let! before = headerAt sites.Eu
            Expect.equal before.Epoch 0UL "without a conflict, the command does nothing"

            for call in [ "kv get key"; "kv put key lost" ] do
                do! node.Run $"{call} --session {session}" |> expectFailure unknownHistory

            Expect.equal (File.ReadAllText session) token "the token"
            do! node.Run "kv put other 1" |> succeeds
            do! untilPrints "site promote --force --dry-run" (fun () -> sites.Eu.Run "status --sites eu,ap")
            do! sites.Eu.Run promote |> succeeds
            let! promoted = headerAt sites.Eu
            do! node.Run $"kv get key --session {session}" |> expectFailure "start a new session"
            let! value = node.Run $"kv get key --session {session}" |> output
            Expect.equal value "at-eu" "the restarted session"
            do! sites.Eu.Run promote |> succeeds
            let! repeated = headerAt sites.Eu
            Expect.equal (repeated.Epoch, repeated.Revision) (promoted.Epoch, promoted.Revision) "a repeated command does nothing"
        })

let private otherTable =
    split "a session from a lost promotion is also refused in a table that it has not used" (fun fleet sites ->
        task {
            let options = $"""-t other --session {fleet.Path "us"}"""
            do! runAll sites.Eu.Run [ "table create other"; "kv put key old -t other --wait-for ap" ]

            for node, call in List.allPairs [ sites.Eu; sites.Ap ] [ "kv get key"; "kv put key lost" ] do
                do! node.Run $"{call} {options}" |> expectFailure unknownHistory

            do! runAll sites.Eu.Run [ promote; $"kv put key new {options}" ]
        })

let private tableBeforeEpoch =
    onlySimulated "a node whose catalogue has a session's epoch, but whose table does not, makes the session wait" (fun fleet ->
        task {
            let! eu = fleet.Leader(named "eu")
            let! us = fleet.Follower(eu, named "us")
            do! untilPrints "Healthy: 2 sites" (fun () -> eu.Run "status")
            do! eu.Stop()
            let restore = eu.CopyDisk()
            let session = $"""--session {fleet.Path "us"}"""
            do! runAll us.Run [ promote; $"kv put key at-us {session}" ]

            // The start from the copy makes a break that skips the session's revision.
            us.Link.Close()
            do! sleep 5000.
            restore ()
            do! eu.Start [ "--replication.start-wait"; "100ms" ]
            eu.Link.Close()
            do! eu.Run "kv put key at-eu" |> succeeds

            eu.DelayCommits("default", TimeSpan.FromSeconds 30.)
            [ eu; us ] |> List.iter _.Reconnect()
            do! fleet.WaitForLog "Follower after CatalogueEpochReplicated"
            do! eu.Run $"kv get key {session} --timeout 3s" |> expectFailure "has not reached this node yet"
            do! untilPrints "at-us" (fun () -> eu.Run $"kv get key {session}")
        })

let private forged =
    split "a forged token holds no writes, and chooses neither the epoch nor the revision" (fun fleet sites ->
        task {
            let! created = firstMessage sites.Eu (V1.CreateWatch(WatchId = 1L, Table = bytes "default", Key = bytes "key"))
            let history = Guid(created.HistoryId.Span, bigEndian = true)
            let claim = Sessions.SeenTable(history, int64 created.Incarnation, 1L <<< 52, Epoch = Regatta.Core.SiteEpoch.MaxRank)
            File.WriteAllText(fleet.Path "forged", string (Sessions.SessionToken.Empty.With(ReadOnlySpan "default"B, &claim)))
            do! sites.Eu.Run $"""kv put key forged --session {fleet.Path "forged"}""" |> expectFailure unknownHistory
            do! runAll sites.Eu.Run [ "kv put other 1"; promote ]
            let! header = headerAt sites.Eu
            let clock = Regatta.Core.RevisionClock.RevisionAt(now ())
            Expect.isLessThanOrEqual (int64 header.Revision) (clock + Regatta.Core.RevisionClock.MaxSkewRevisions) "the revision"
            Expect.isLessThanOrEqual (int64 (header.Epoch >>> 16)) (clock / Regatta.Core.RevisionClock.RevisionsPerSecond) "the epoch"
        })

let private replacedAtOldSite =
    split "after a table is recreated at a replaced leader site, only its own clients start over" (fun fleet sites ->
        task {
            let eu, us = fleet.Path "eu", fleet.Path "us"
            do! runAll sites.Eu.Run [ "table delete default --yes"; "table create default"; $"kv put key nightly --session {eu}" ]

            for _ in 1..2 do
                do! sites.Eu.Run $"kv get key --session {us}" |> expectFailure unknownHistory

            let! header = headerAt sites.Eu
            do! restartAlone sites
            do! sites.Us.Run $"kv get key --session {eu}" |> expectFailure "start a new session"
            do! firstMessage sites.Us (watchAfter header) |> expectEnd "COMPACTED"

            use etcd = Etcd.Watch.WatchClient(sites.Us.Etcd).Watch(withTestTimeout ())
            let create = Etcd.WatchCreateRequest(Key = bytes "key", StartRevision = int64 header.Revision + 1L)
            do! etcd.RequestStream.WriteAsync(Etcd.WatchRequest(CreateRequest = create))
            let! _ = etcd.ResponseStream.MoveNext CancellationToken.None
            Expect.isTrue (etcd.ResponseStream.Current.Created && not etcd.ResponseStream.Current.Canceled) "etcd's watch is created"
            let! _ = etcd.ResponseStream.MoveNext CancellationToken.None
            Expect.isGreaterThan etcd.ResponseStream.Current.CompactRevision 0L "and then ends as compacted"
        })

let private overlapping =
    split "a revision of an earlier epoch is refused although the new history has that number, also after another break" (fun fleet sites ->
        task {
            do! restartAlone sites
            let! header = headerAt sites.Us
            let! created = firstMessage sites.Us (watchAfter header)
            let history = Guid(created.HistoryId.Span, bigEndian = true)
            let seenAtEu = Sessions.SeenTable(history, int64 created.Incarnation, int64 header.Revision)

            for bump in [ 1; 2 ] do
                File.WriteAllText(fleet.Path "eu", string (Sessions.SessionToken.Empty.With(ReadOnlySpan "default"B, &seenAtEu)))
                do! sites.Us.Run $"""kv get key --session {fleet.Path "eu"}""" |> expectFailure "start a new session"
                do! sites.Us.Run $"{promote} --bump-revision {bump} --skip-sites eu" |> succeeds

            do! sites.Us.Run $"""kv get key --session {fleet.Path "us"}""" |> succeeds
        })

let private watches =
    split "native and HTTP watches from a lost promotion are refused, and end as compacted after promote --force" (fun _ sites ->
        task {
            do! restartAlone sites
            let! header = headerAt sites.Us
            let! listing = http.GetStringAsync $"{sites.Us.Rest}/v1/kv/default"
            let eventId = JsonDocument.Parse(listing).RootElement.GetProperty("event_id").GetString()
            let resume () = http.GetAsync($"{sites.Eu.Rest}/v1/watch/default?after={eventId}", HttpCompletionOption.ResponseHeadersRead)
            do! sites.Us.Stop()
            sites.Eu.Reconnect()

            do! firstMessage sites.Eu (watchAfter header) |> expectEnd "UNKNOWN_HISTORY"
            use! refused = resume ()
            Expect.equal refused.StatusCode HttpStatusCode.ServiceUnavailable "HTTP, before the promotion"
            do! sites.Eu.Run promote |> succeeds
            do! firstMessage sites.Eu (watchAfter header) |> expectEnd "COMPACTED"
            use! ended = resume ()
            Expect.equal ended.StatusCode HttpStatusCode.Gone "HTTP, after it"
        })

let private clientOf (nodes: Node list) (restarted: string -> unit) =
    let endpoints = [| for node in nodes -> Endpoint("127.0.0.1", node.Ports.Clients) |]
    newClient (ClientOptions(Endpoints = endpoints, SessionRestarted = Action<string> restarted))

let private progressOfKey () = V1.CreateWatch(Table = bytes "default", Key = bytes "key", Progress = true)

let private resuming =
    split "a running watch of the .NET client fails with the cause when its promoted site is lost" (fun _ sites ->
        task {
            do! restartAlone sites
            use client = clientOf [ sites.Us; sites.Eu ] ignore
            let watch = client.Kv.WatchAsync(progressOfKey (), CancellationToken.None).GetAsyncEnumerator()
            let! _ = watch.MoveNextAsync()
            do! sites.Us.Stop()

            try
                let! _ = watch.MoveNextAsync()
                failtest $"the watch went on: {watch.Current}"
            with :? RegattaException as error ->
                Expect.stringContains error.Message unknownHistory "the error"
        })

let private advancing =
    split "a watch at the new leader site does not hide from its session that a write was lost" (fun _ sites ->
        task {
            do! restartAlone sites
            let restarts = ResizeArray<string>()
            use client = clientOf [ sites.Eu; sites.Us ] restarts.Add
            let! _ = client.Kv.PutAsync(V1.PutRequest(Table = bytes "default", Key = bytes "key"), CancellationToken.None)
            do! sites.Eu.Stop()
            let watch = client.Kv.WatchAsync(progressOfKey (), CancellationToken.None).GetAsyncEnumerator()
            let! _ = watch.MoveNextAsync()
            do! watch.DisposeAsync()
            let! _ = client.Kv.RangeAsync(V1.RangeRequest(Table = bytes "default", Key = bytes "key"), CancellationToken.None)
            Expect.hasLength restarts 1 "restarts of the session"
        })

let private planned =
    split "a planned promotion after a forced one restarts no session, and a lagging node leaves the token alone" (fun fleet sites ->
        task {
            let session = fleet.Path "session"
            do! sites.Eu.Run $"""kv get key --session {fleet.Path "us"}""" |> expectFailure unknownHistory
            do! sites.Ap.Stop()
            do! runAll sites.Eu.Run [ promote; $"kv put key forced --session {session}" ]
            let token = File.ReadAllText session
            sites.Eu.Link.Close()
            sites.Ap.Launch()
            sites.Ap.Link.Close()
            do! untilPrints "at-eu" (fun () -> sites.Ap.Run "kv get key")
            do! sites.Ap.Run $"kv get key --session {session} --timeout 3s" |> expectFailure "has not reached this node yet"
            Expect.equal (File.ReadAllText session) token "the token"
            sites.Eu.Reconnect()
            sites.Ap.Reconnect()
            do! untilPrints "forced" (fun () -> sites.Ap.Run "kv get key")
            do! runAll sites.Ap.Run [ "site promote --yes"; $"kv put key planned --session {session}" ]
            let! value = sites.Eu.Run $"kv get key --session {session}" |> output
            Expect.equal value "planned" "the session at the former leader site"
        })

let private nearFuture =
    onlySimulated "a watch from the near future waits, and gets no progress notification before its revision" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! revision = leader.Put("key", "first")
            use call = V1.KV.KVClient(leader.V1).Watch(withTestTimeout ())
            let create = V1.CreateWatch(progressOfKey (), WatchId = 1L, StartRevision = uint64 revision + 2UL)
            do! call.RequestStream.WriteAsync(V1.WatchRequest(Create = create))
            let! _ = call.ResponseStream.MoveNext CancellationToken.None
            let next = call.ResponseStream.MoveNext CancellationToken.None
            do! sleep 25_000.
            Expect.isFalse next.IsCompleted "a message has arrived"
            let! reached = leader.Put("key", "second")
            let! _ = next
            Expect.equal call.ResponseStream.Current.Header.Revision (uint64 reached) "the first progress notification"
        })

let tests =
    testList
        "clients from another history"
        [ lostPromotion "" "at the leader site" _.Eu
          lostPromotion "--bump-revision 1000000000000" "with --bump-revision, at a follower site," _.Ap
          otherTable
          tableBeforeEpoch
          forged
          replacedAtOldSite
          overlapping
          watches
          resuming
          advancing
          planned
          nearFuture ]
