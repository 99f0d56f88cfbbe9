/// Each row of the table "History breaks" in docs/reference/guarantees.md, for each cause of a break.
module Regatta.Scenario.Tests.HistoryBreakTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Core
open Regatta.Protocol
open Regatta.Scenario.Tests.FallbackTests
open Regatta.Testing
open Regatta.Testing.Simulation.Groups
open Regatta.Testing.Sites

/// Eu leads at first. The clients of asia stay there throughout.
[<NoComparison>]
type private Sites = { Fleet: Fleet; Eu: Node; Us: Node; Asia: Node }

[<NoComparison; NoEquality>]
type private Cause =
    {
        Name: string
        /// Whether the keys, leases and history from before `Begin` survive. A replaced table has none of them.
        KeepsEarlierWrites: bool
        RestartsEu: bool
        /// Whether the only break is a forced promotion, which watches can cross.
        IsFailover: bool
        /// The writes at eu after this are discarded. The result makes the break, and returns the leader site.
        Begin: Sites -> Task<unit -> Task<Node>>
    }

let private force = "site promote --force --yes"

let private keeping name beginning =
    { Name = name
      KeepsEarlierWrites = true
      RestartsEu = false
      IsFailover = false
      Begin = beginning }

let private failover name beginning = { keeping name beginning with IsFailover = true }

let private cutOffEu (sites: Sites) = [ sites.Eu; sites.Us; sites.Asia ] |> List.iter _.Link.Close()

let private promoteUs (sites: Sites) () =
    task {
        sites.Eu.Link.Close()
        [ sites.Us; sites.Asia ] |> List.iter (fun node -> node.SetDiskSpace DiskSpace.Enough)
        do! sleep 2000.
        do! sites.Us.Run force |> succeeds
        sites.Eu.Reconnect()
        return sites.Us
    }

let private runAtEu (sites: Sites) (line: string) () =
    task {
        do! sites.Eu.Run line |> succeeds
        return sites.Eu
    }

/// The later writes reach no other site, and eu returns with its older disk.
let private fromOlderDisk (isImage: bool) (beforeStart: Node -> Task) (sites: Sites) =
    task {
        do! sites.Eu.Stop()
        let restore = if isImage then sites.Eu.ImageDisk() else sites.Eu.CopyDisk()
        do! sites.Eu.Start()
        sites.Eu.Link.Close()

        return
            fun () ->
                task {
                    do! sites.Eu.Stop()
                    restore ()
                    do! beforeStart sites.Eu
                    do! sites.Eu.Start()
                    return sites.Eu
                }
    }

let private causes =
    [ failover "a forced promotion" (fun sites ->
          sites.Eu.Link.Close()
          Task.FromResult(promoteUs sites))
      failover "a forced promotion that falls back" (fun sites ->
          task {
              do! replaceWithout [ [ sites.Us ]; [ sites.Asia ] ] (fun () -> sites.Eu.Run(replaceWith sites.Fleet "lost"))
              return promoteUs sites
          })
      keeping "an import at a replaced leader site" (fun sites ->
          task {
              cutOffEu sites
              do! sites.Us.Run $"{force} --skip-sites asia" |> succeeds
              do! sleep 10_000.
              do! sites.Eu.Run(replaceWith sites.Fleet "lost") |> succeeds

              return
                  fun () ->
                      task {
                          [ sites.Eu; sites.Us; sites.Asia ] |> List.iter _.Reconnect()
                          do! waitForValue "kept" [ sites.Eu ]
                          do! sleep 2000.
                          return sites.Us
                      }
          })
      { failover "site recover" (fromOlderDisk true _.Recover()) with RestartsEu = true }
      { keeping "a copied data directory" (fromOlderDisk false (fun _ -> Task.CompletedTask)) with
          RestartsEu = true }
      keeping "a restore" (fun sites ->
          task {
              let backups = sites.Fleet.Path "backups"
              do! sites.Eu.Run $"backup create {backups}" |> succeeds
              return runAtEu sites $"backup restore {backups} --replace --yes"
          })
      { Name = "import --replace"
        KeepsEarlierWrites = false
        RestartsEu = false
        IsFailover = false
        Begin = fun sites -> Task.FromResult(runAtEu sites (replaceWith sites.Fleet "kept")) } ]

/// What a row can do. It writes, calls `Begin`, writes what is discarded, and calls `Break`.
type private Run(sites: Sites, cause: Cause) =
    let mutable makeBreak = fun () -> Task.FromResult sites.Eu
    member _.Sites = sites
    member _.KeepsEarlierWrites = cause.KeepsEarlierWrites
    member _.RestartsEu = cause.RestartsEu
    member _.IsFailover = cause.IsFailover

    member _.Begin() =
        task {
            do! sleep 1000.
            let! next = cause.Begin sites
            makeBreak <- next
        }

    /// Returns the leader site, and its first write after the break.
    member _.BreakAtLeader() =
        task {
            let! leader = makeBreak ()
            let! first = leader.Put("first", "1")
            return leader, first
        }

    /// Also waits until asia has that write.
    member run.Break() =
        task {
            let! leader, first = run.BreakAtLeader()
            do! sites.Asia.WaitForRevision first
            return leader, first
        }

let private range (node: Node) (revision: int64) =
    Etcd.KV.KVClient(node.Etcd).RangeAsync(Etcd.RangeRequest(Key = bytes "key", Revision = revision), withTestTimeout ()).ResponseAsync

let private grant (node: Node) =
    task {
        let! lease = Etcd.Lease.LeaseClient(node.Etcd).LeaseGrantAsync(Etcd.LeaseGrantRequest(TTL = 120L), withTestTimeout ())
        return lease.ID
    }

/// Returns the fencing token.
let private lock (node: Node) (name: string) (lease: int64) =
    task {
        let! held = Etcd.Lock.LockClient(node.Etcd).LockAsync(Etcd.LockRequest(Name = bytes name, Lease = lease), withTestTimeout ())
        let! read = Etcd.KV.KVClient(node.Etcd).RangeAsync(Etcd.RangeRequest(Key = held.Key), withTestTimeout ())
        return read.Kvs[0].CreateRevision
    }

/// Like etcd's clients, it starts again after UNAVAILABLE. Returns the compacted revision, or 0 at the first event.
let rec private watchEtcd (node: Node) (start: int64) : Task<int64> =
    task {
        use call = Etcd.Watch.WatchClient(node.Etcd).Watch(withTestTimeout ())
        let create = Etcd.WatchCreateRequest(Key = bytes "quiet", StartRevision = start)
        do! call.RequestStream.WriteAsync(Etcd.WatchRequest(CreateRequest = create))

        try
            let mutable isOver = false

            while not isOver do
                let! _ = call.ResponseStream.MoveNext CancellationToken.None
                isOver <- call.ResponseStream.Current.Canceled || call.ResponseStream.Current.Events.Count > 0

            return call.ResponseStream.Current.CompactRevision
        with :? RpcException as error when error.StatusCode = StatusCode.Unavailable ->
            do! sleep 100.
            return! watchEtcd node start
    }

let rec private watchV1 (node: Node) (start: int64) : Task<int64> =
    task {
        use call = V1.KV.KVClient(node.V1).Watch(withTestTimeout ())
        let create = V1.CreateWatch(WatchId = 1L, Table = bytes "default", Key = bytes "quiet", StartRevision = uint64 start)
        do! call.RequestStream.WriteAsync(V1.WatchRequest(Create = create))
        let mutable ended, hasEvent = None, false

        while ended.IsNone && not hasEvent do
            let! _ = call.ResponseStream.MoveNext CancellationToken.None
            ended <- Option.ofObj call.ResponseStream.Current.End
            hasEvent <- call.ResponseStream.Current.Events.Count > 0

        if hasEvent then
            return 0L
        elif ended.Value.Code = int StatusCode.Unavailable then
            do! sleep 100.
            return! watchV1 node start
        else
            Expect.isGreaterThan ended.Value.OldestRevision 0UL $"a compaction error, not: {ended.Value.Reason}"
            return int64 ended.Value.OldestRevision
    }

let private revisions (run: Run) (kept: int64) =
    task {
        do! run.Begin()
        let! lost = run.Sites.Eu.Put("key", "lost")
        let startedAt = now ()
        let! leader, first = run.Break()
        Expect.isGreaterThan first lost "the next revision"
        Expect.isGreaterThanOrEqual first (RevisionClock.RevisionAt startedAt) "the revision has jumped to the clock"
        // The limit on writes depends only on this distance. RevisionThrottle's own tests cover it.
        Expect.isLessThan first (RevisionClock.RevisionAt(now().AddSeconds 1.)) "the revision is not ahead of the clock"

        for node in [ leader; run.Sites.Asia ] do
            let! read = range node 0L
            Expect.equal (read.Kvs[0].Value.ToStringUtf8()) "kept" "the value"
            if run.KeepsEarlierWrites then Expect.equal read.Kvs[0].ModRevision kept "the key's revision"
    }

let private watches (run: Run) (kept: int64) =
    task {
        let watchBoth node start = [ watchEtcd node start; watchV1 node start ]
        let opened = watchBoth run.Sites.Asia (kept + 1L)
        do! run.Begin()
        let! lost = run.Sites.Eu.Put("key", "lost")
        let openedAtEu = if run.RestartsEu then [] else watchBoth run.Sites.Eu (lost + 1L)
        do! sleep 100.
        let! leader, _ = run.Break()

        let late seen = List.collect (fun node -> watchBoth node (seen + 1L)) [ leader; run.Sites.Asia ]
        let afterKept, afterLost = opened @ late kept, openedAtEu @ late lost
        let! _ = leader.Put("quiet", "1")
        let isCompacted revision = revision > kept + 1L
        let! ends = Task.WhenAll afterLost
        Expect.all ends isCompacted "each watch that saw the lost write has ended as compacted"
        let! ends = Task.WhenAll afterKept
        Expect.all ends (if run.IsFailover then (=) 0L else isCompacted) "the other watches continue only across a failover"
    }

let private reads (run: Run) (kept: int64) =
    task {
        do! run.Begin()
        let! lost = run.Sites.Eu.Put("key", "lost")
        let! leader, _ = run.Break()

        for node in [ leader; run.Sites.Asia ] do
            for revision in [ kept; lost ] do
                let! status = fullStatusOf (range node revision)
                Expect.stringContains status.Detail "compacted" $"a read at revision {revision}"

            let! ownWrite = node.Run $"kv get key --min-revision {lost}"
            Expect.stringContains ownWrite.Errors "may have been discarded" "a read that needs the lost write"
            let! history = node.Run "kv history key"
            Expect.equal (history.Output.Contains "earlier") run.KeepsEarlierWrites $"the history: {history}"
            Expect.isFalse (history.Output.Contains "lost") $"the history: {history}"

        let! discarded = leader.Run $"table revert default --to {lost} --yes"
        Expect.notEqual discarded.Code 0 "a revert to a discarded revision"

        if run.KeepsEarlierWrites then
            do! leader.Run $"table revert default --to {kept - 1L} --yes" |> succeeds
            do! waitForValue "earlier" [ leader ]
    }

let private staleness (run: Run) (_: int64) =
    task {
        let asia = run.Sites.Asia
        do! run.Begin()
        // Asia hears of the break, and of the leader site's watermarks, but its table lags.
        [ run.Sites.Eu; run.Sites.Us ] |> List.iter (fun node -> node.Link.Delay(TimeSpan.FromMilliseconds 300.))
        let! _ = run.BreakAtLeader()
        let sinceWrite = stopwatch ()
        let mutable hasWrite = false

        while not hasWrite do
            let age = sinceWrite ()
            let options = withTestTimeout ()
            use call = V1.KV.KVClient(asia.V1).RangeAsync(V1.RangeRequest(Table = bytes "default", Key = bytes "first"), options)
            let! reply = call.ResponseAsync
            hasWrite <- reply.Kvs.Count > 0

            match Double.TryParse(call.GetTrailers().GetValue "regatta-staleness-ms") with
            | true, bound when not hasWrite -> Expect.isGreaterThanOrEqual bound age.TotalMilliseconds "the staleness without the write"
            | _ -> ()

            do! sleep 10.

        do! untilPrints "kept" (fun () -> asia.Run "kv get key --max-staleness 5s")
    }

let private sessions (run: Run) (_: int64) =
    task {
        let session (name: string) = $"--session {run.Sites.Fleet.Path name}"
        let names = [ "leader"; "follower"; "writer" ]
        do! run.Begin()
        do! runAll run.Sites.Eu.Run [ for name in names -> $"kv put key lost {session name}" ]
        let! leader, _ = run.Break()

        for name, (node, line) in List.zip names [ leader, "kv get key"; run.Sites.Asia, "kv get key"; run.Sites.Asia, "kv put other 1" ] do
            let! refused = node.Run $"{line} {session name}"
            Expect.stringContains refused.Errors "start a new session" $"the first call of the {name}"
            do! node.Run $"{line} {session name}" |> succeeds
    }

let private leases (run: Run) (_: int64) =
    task {
        let! earlier = grant run.Sites.Eu
        let! _ = run.Sites.Eu.Put("leased", "1", earlier)
        do! sleep 30_000.
        do! run.Begin()
        let! discarded = grant run.Sites.Eu
        let! leader, _ = run.Break()

        for lease in [ earlier; discarded ] do
            use call = Etcd.Lease.LeaseClient(run.Sites.Asia.Etcd).LeaseKeepAlive(withTestTimeout ())
            do! call.RequestStream.WriteAsync(Etcd.LeaseKeepAliveRequest(ID = lease))
            let! _ = call.ResponseStream.MoveNext CancellationToken.None
            Expect.equal call.ResponseStream.Current.TTL 0L "a renewal"

        do! sleep 100_000.
        let! during = leader.Run "kv get leased"
        Expect.equal (during.Code = 0) run.KeepsEarlierWrites "the key within one more TTL"
        do! eventually "the lease ends" (fun outcome -> outcome.Code <> 0) (fun () -> leader.Run "kv get leased")
    }

let private locks (run: Run) (_: int64) =
    task {
        let eu, asia = run.Sites.Eu, run.Sites.Asia
        let! holder = grant eu
        let! _ = lock eu "door" holder
        let! waiter = grant eu
        let waiting = fullStatusOf (lock asia "door" waiter)
        do! run.Begin()
        // After a restore or an import, the next caller waits for this lease.
        let! discarded = Replacing.grantLease eu 30L
        let! lostToken = lock eu "gate" discarded
        let! _ = run.Break()
        do! sleep 10_000.
        Expect.isTrue waiting.IsCompleted "the waiting call has ended"
        Expect.notEqual waiting.Result.StatusCode StatusCode.OK "the waiting call has failed"
        let! next = grant asia
        let! token = lock asia "gate" next
        Expect.isGreaterThan token lostToken "the fencing token"
    }

let private caches (run: Run) (_: int64) =
    task {
        use atEu = CacheTests.connect [ run.Sites.Eu ]
        use atAsia = CacheTests.connect [ run.Sites.Asia ]
        use! euCache = CacheTests.startCache atEu
        use! asiaCache = CacheTests.startCache atAsia
        do! run.Begin()
        let! lost = run.Sites.Eu.Put("lost", "1")
        let! _ = euCache.WaitForRevisionAsync lost
        let! _ = run.Break()

        for cache in [ euCache; asiaCache ] do
            do! CacheTests.waitForContent cache "first=1 key=kept"
            let! error = CacheTests.failureOf (cache.WaitForRevisionAsync lost)
            Expect.equal (error.Kind, error.Status) (Regatta.Client.FailureKind.OutcomeUnknown, StatusCode.FailedPrecondition) error.Message
    }

let private rows =
    [ "revisions jump", revisions
      "watches end or continue", watches
      "earlier revisions are compacted", reads
      "staleness is honest", staleness
      "sessions are refused once", sessions
      "leases cannot be renewed", leases
      "locks are fenced", locks
      ".NET caches converge", caches ]

let private check (cause: Cause) (row: string, body: Run -> int64 -> Task<unit>) =
    onlySimulated $"after {cause.Name}, {row}" (fun fleet ->
        task {
            let! eu = fleet.Leader(named "eu")
            let! us = fleet.Follower(eu, named "us")
            let! asia = fleet.Follower(eu, named "asia")
            let! _ = eu.Put("key", "earlier")
            let! kept = eu.Put("key", "kept")
            do! untilPrints "Healthy: 3 sites" (fun () -> eu.Run "status")
            do! body (Run({ Fleet = fleet; Eu = eu; Us = us; Asia = asia }, cause)) kept
        })

let tests =
    Tier.medium (
        testList
            "history breaks"
            [ for cause in causes do
                  yield! List.map (check cause) rows ]
    )
