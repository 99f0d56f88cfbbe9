/// The .NET client's cache with several sites, faults and staged releases. HistoryBreakTests has it for each cause of a break.
module Regatta.Scenario.Tests.CacheTests

open System
open System.Threading.Tasks
open Expecto
open Regatta.Client
open Regatta.Client.Caching
open Regatta.Protocol
open Regatta.Scenario.Tests.Releases
open Regatta.Scenario.Tests.Releases.Reading
open Regatta.Testing.Sites

let connect (nodes: Node list) = newClient (ClientOptions(Endpoints = [| for node in nodes -> Endpoint("127.0.0.1", node.Ports.Clients) |]))

/// Caches the whole table as text. The value "bad" is invalid.
let startCache (client: RegattaClient) =
    let options =
        CacheOptions<string>(Application = "till", ValidateValue = fun value -> if value = "bad" then "it is bad" else null)

    client.CacheAsync("default", "", _.Text, options)

/// As "a=1 b=2".
let contentOf (cache: TableCache<string>) = String.concat " " (List.sort [ for pair in cache.Snapshot -> $"{pair.Key}={pair.Value}" ])

let waitForContent (cache: TableCache<string>) (content: string) =
    eventually $"the cache is current, with {content}" ((=) (CacheState.Current, content)) (fun () ->
        Task.FromResult((cache.Status.State, contentOf cache)))

let private waitForState (cache: TableCache<string>) (state: CacheState) =
    eventually $"the cache is {state}" (fun (status: CacheStatus) -> status.State = state) (fun () -> Task.FromResult cache.Status)

let failureOf (call: Task) =
    task {
        try
            do! call
            return failtest "the call succeeded"
        with :? RegattaException as error ->
            return error
    }

let private leaderSiteLost =
    onlySimulated "a cache says how stale it is while the leader site is lost, and follows the promoted site" (fun fleet ->
        task {
            let! lab, edge = twoSites fleet
            use client = connect [ edge ]
            use! cache = startCache client
            do! sleep 60_000.
            Expect.isLessThan cache.Status.Staleness.Value (TimeSpan.FromSeconds 7.) "an idle cache is fresh"

            do! lab.Stop()
            let sinceLoss = stopwatch ()
            do! waitForState cache CacheState.Stale
            Expect.isGreaterThanOrEqual cache.Status.Staleness.Value (sinceLoss ()) "the staleness"
            Expect.equal (contentOf cache) "a=1" "the last snapshot"

            do! edge.Run "site promote --force --yes" |> succeeds
            use! started = startCache client
            let! revision = client.Table("default").PutAsync("a", "2")

            for cache in [ cache; started ] do
                let! snapshot = cache.WaitForRevisionAsync revision
                Expect.equal snapshot["a"] "2" "its own write"
                do! waitForContent cache "a=2"
        })

let private otherKeys =
    onlySimulated "a wait for a revision outside the prefix needs no event, and one for a future revision times out" (fun fleet ->
        task {
            let! lab, edge = twoSites fleet
            use client = connect [ edge ]
            use! cache = client.CacheAsync("default", "p/", _.Text)
            let! revision = lab.Put("outside", "1")
            let elapsed = stopwatch ()
            let! snapshot = cache.WaitForRevisionAsync revision
            Expect.equal snapshot.Revision revision "the revision"
            Expect.isLessThan (elapsed ()) (TimeSpan.FromSeconds 1.) "the simulated time, which is less than that between two probes"
            let! error = failureOf (cache.WaitForRevisionAsync(revision + 1L))
            Expect.equal (error.Kind, error.Status) (FailureKind.Applied, Grpc.Core.StatusCode.DeadlineExceeded) error.Message
        })

let private laggingSite =
    onlySimulated "a cache does not go back at a site that lags, and neither does its client" (fun fleet ->
        task {
            let! lab, edge = twoSites fleet
            lab.Link.Close()
            let! _ = lab.Put("a", "2")
            use client = connect [ lab; edge ]
            use! cache = startCache client
            do! lab.Stop()
            do! sleep 60_000.
            Expect.equal (cache.Status.State, contentOf cache) (CacheState.Disconnected, "a=2") "the cache"
            do! failureOf (client.Table("default").GetAsync "a") :> Task
            do! lab.Start()
            let! _ = lab.Put("b", "1")
            do! waitForContent cache "a=2 b=1"
        })

let private isCompacted (node: Node) (revision: int64) =
    task {
        let! status = V1.Cluster.ClusterClient(node.V1).StatusAsync(V1.StatusRequest(), withTestTimeout ())
        return int64 status.Tables["default"].OldestRevision > revision
    }

let private compaction =
    onlySimulated "a cache lists again after a compaction, and its subscriber gets only the differences" (fun fleet ->
        task {
            let! lab = fleet.Leader [ "--changelog.max-count"; "1" ]
            do! runAll lab.Run [ "kv put kept 1"; "kv put deleted 1" ]
            let link = fleet.Link()
            link.ForwardTo(Some lab.Ports.Clients)
            use client = newClient (ClientOptions.Of link.Address)
            use! cache = startCache client
            use updates = cache.SubscribeAsync().GetAsyncEnumerator()
            let! _ = updates.MoveNextAsync()

            link.Close()
            do! runAll lab.Run [ "kv del deleted"; "kv put new 1"; "kv put new 2"; "kv put new 3" ]
            do! waitForState cache CacheState.Disconnected
            do! until "the cache's next revision is compacted" (fun () -> isCompacted lab (cache.Snapshot.Revision + 1L))
            link.ForwardTo(Some lab.Ports.Clients)
            let! _ = updates.MoveNextAsync()
            Expect.equal (Set updates.Current.ChangedKeys) (set [ "deleted"; "new" ]) "the changed keys"
            do! waitForContent cache "kept=1 new=3"
        })

let private recreatedTable =
    onlySimulated "a cache keeps its snapshot while its table is deleted, and follows the next table of that name" (fun fleet ->
        task {
            let! lab, edge = twoSites fleet
            use client = connect [ edge ]
            use! cache = startCache client
            do! lab.Run "table delete default --yes" |> succeeds
            do! waitForState cache CacheState.Disconnected
            Expect.equal (contentOf cache) "a=1" "the last snapshot"
            let! error = failureOf (startCache client)
            Expect.equal error.Reason Channels.ErrorReasons.TableNotFound error.Message
            do! runAll lab.Run [ "table create default"; "kv put b 1" ]
            do! waitForContent cache "b=1"
        })

/// The site returns with an older disk, and cannot tell. While the cache is cut off, it takes so many other writes.
let private unmarkedVolume (relation: string, writeCount: int) =
    onlySimulated $"a cache lists again if a leader site from an unmarked volume is {relation} its revision" (fun fleet ->
        task {
            let! lab = fleet.Leader()
            let! _ = lab.Put("a", "1")
            do! lab.Stop()
            let restore = lab.ImageDisk()
            do! lab.Start()
            let link = fleet.Link()
            link.ForwardTo(Some lab.Ports.Clients)
            use client = newClient (ClientOptions.Of link.Address)
            use! cache = startCache client
            do! runAll lab.Run [ "kv put lost 1"; "kv put lost 2" ]
            do! waitForContent cache "a=1 lost=2"

            link.Close()
            do! lab.Stop()
            restore ()
            do! lab.Start()
            do! runAll lab.Run (List.replicate writeCount "kv put new 1")
            link.ForwardTo(Some lab.Ports.Clients)
            do! waitForContent cache "a=1 new=1"
        })

let private otherDeployment =
    onlySimulated "revisions of one deployment are not trusted in another at the same address" (fun fleet ->
        task {
            let! first = fleet.Leader()
            let! second = fleet.Leader()
            let! _ = first.Put("a", "first")
            let! _ = first.Put("b", "first")
            let! _ = second.Put("a", "second")
            let link = fleet.Link()
            link.ForwardTo(Some first.Ports.Clients)
            use client = newClient (ClientOptions.Of link.Address)
            let table = client.Table "default"
            use! cache = startCache client
            let! listing = table.ListAsync ""

            link.Close()
            do! sleep 3000.
            link.ForwardTo(Some second.Ports.Clients)
            let! overwrite = table.TryPutAsync("a", "mine", listing.Entries[0])
            Expect.isFalse overwrite.Succeeded "a conditional write with the same revision"
            let! unreached = failureOf (cache.WaitForRevisionAsync 1L)
            Expect.stringContains unreached.Message "another deployment" "a wait for a revision that both have"

            do! runAll second.Run [ "kv put b second"; "kv put c second" ]
            use watch = table.WatchAsync("", listing.Position).GetAsyncEnumerator()
            let! error = failureOf (watch.MoveNextAsync().AsTask())
            Expect.equal error.Kind FailureKind.Refused error.Message
        })

let private hungValidator =
    onlySimulated "a validator that never returns fails the start" (fun fleet ->
        task {
            let! lab = fleet.Leader()
            use client = connect [ lab ]
            let never = TaskCompletionSource<string | null>()
            let options = CacheOptions<string>(ValidateSnapshot = fun _ -> ValueTask<string | null> never.Task)
            let! error = failureOf (client.CacheAsync("default", "", _.Text, options))
            Expect.stringContains error.Message "did not finish in time" "the error"
        })

let private twoCaches =
    onlySimulated "a release waits for each cache of an application" (fun fleet ->
        task {
            let! lab, _ = twoSites fleet
            let plan = twoRings ()
            plan.Rings[0].BakeMs <- 2000UL
            do! lab.Init plan
            use client = connect [ lab ]

            let rejectLate (snapshot: CacheSnapshot<string>) =
                task {
                    if snapshot.Count = 0 then
                        return null
                    else
                        do! sleep 20_000.
                        return ("too late": string | null)
                }

            use! _quick = client.CacheAsync("default", "p/", _.Text)

            use! _slow =
                client.CacheAsync(
                    "default",
                    "q/",
                    _.Text,
                    CacheOptions(ValidateSnapshot = fun snapshot -> ValueTask<string | null>(task = rejectLate snapshot))
                )

            do! lab.Draft("p/a", "1")
            do! lab.Release("q/a", "1")
            do! lab |> EvidenceTests.expectAborted "too late"
        })

let private releases =
    onlySimulated "a cache aborts a bad release, proves a good one, and fails over to another ring" (fun fleet ->
        task {
            let! lab, edge = twoSites fleet
            use client = connect [ lab ]
            use! cache = startCache client
            do! lab.Init(twoRings ())
            do! lab.Release("a", "bad")
            do! lab |> EvidenceTests.expectAborted "till: invalid data: key a: it is bad"
            do! waitForContent cache "a=1"

            do! lab.Release("a", "2")
            do! waitForContent cache "a=2"
            do! untilPrints "1 accepted" (fun () -> lab.Run "release status default")

            use roaming = connect [ lab; edge ]
            use! moved = startCache roaming
            do! lab.Stop()
            do! eventually "the cache has the other ring's content" ((=) "a=1") (fun () -> Task.FromResult(contentOf moved))
        })

let tests =
    testList
        "caches"
        [ leaderSiteLost
          otherKeys
          laggingSite
          compaction
          recreatedTable
          yield! List.map unmarkedVolume [ "below", 1; "at", 2; "above", 3 ]
          otherDeployment
          hungValidator
          twoCaches
          releases ]
