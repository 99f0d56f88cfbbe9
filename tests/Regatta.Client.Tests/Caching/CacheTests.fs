/// Caches at one real node. Regatta.Scenario.Tests has those with several sites and faults.
module Regatta.Client.Tests.CacheTests

open System
open System.Collections.Generic
open System.IO
open System.Threading.Tasks
open Expecto
open Regatta.Client
open Regatta.Client.Caching
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites
open Prices

[<NoComparison>]
type private Shop = { Fleet: Fleet; Node: Node; Client: RegattaClient; Table: IKeyValueTable }

let private withShop name (body: Shop -> Task<unit>) =
    onRealNodes name (fun fleet ->
        task {
            let! node = fleet.Leader()
            use client = new RegattaClient(LongTimeouts.options node.Endpoint)
            do! body { Fleet = fleet; Node = node; Client = client; Table = client.Table "default" }
        })

let private start (shop: Shop) (options: CacheOptions<Price>) = shop.Client.CacheJsonAsync("default", "p/", json, options)
let private defaults = CacheOptions<Price>(StartTimeout = testTimeout)
let private put (shop: Shop) (key: string) (cents: int) = shop.Table.PutJsonAsync(key, { Cents = cents }, json)
let private content (snapshot: CacheSnapshot<Price>) = List.sort [ for pair in snapshot -> pair.Key, pair.Value.Cents ]

let private next (updates: IAsyncEnumerator<CacheUpdate<Price>>) =
    task {
        let! _ = updates.MoveNextAsync().AsTask().WaitAsync testTimeout
        return updates.Current
    }

let private waitForState (cache: TableCache<Price>) (state: CacheState) =
    eventually $"the cache is {state}" (fun (status: CacheStatus) -> status.State = state) (fun () -> Task.FromResult cache.Status)

let private revisions =
    withShop "a subscriber gets one update for each revision, and earlier snapshots do not change" (fun shop ->
        task {
            let! _ = put shop "p/tea" 3
            use! cache = start shop defaults
            let first = cache.Snapshot
            use updates = cache.SubscribeAsync().GetAsyncEnumerator()
            let! initial = next updates
            Expect.sequenceEqual initial.ChangedKeys [ "p/tea" ] "the first update has all keys"

            let! _ = put shop "outside" 1
            let! moved = shop.Table.TryCommitAsync(TableTransaction().Delete("p/tea").PutJson("p/milk", { Cents = 3 }, json))
            let! raised = put shop "p/milk" 4
            let! second = next updates
            let! third = next updates
            Expect.equal (second.Snapshot.Revision, content second.Snapshot) (moved.Revision, [ "p/milk", 3 ]) "the transaction"
            Expect.equal (Set second.ChangedKeys) (set [ "p/tea"; "p/milk" ]) "its keys"
            Expect.equal (third.Snapshot.Revision, List.ofSeq third.ChangedKeys) (raised, [ "p/milk" ]) "the put"
            Expect.equal (content first) [ "p/tea", 3 ] "the first snapshot"
            Expect.equal (nonNull (cache.Snapshot.GetEntry "p/milk")).Revision raised "an entry's revision"
            Expect.throwsT<ArgumentException> (fun () -> cache.Snapshot.ContainsKey "milk" |> ignore) "a key without the prefix"

            do! cache.DisposeAsync()
            let! hasMore = updates.MoveNextAsync()
            Expect.isFalse hasMore "the subscription ends"
            Expect.throwsT<ObjectDisposedException> (fun () -> cache.Snapshot |> ignore) "a disposed cache"
        })

let private slowSubscriber =
    withShop "a slow subscriber gets merged updates, without the keys that came and went" (fun shop ->
        task {
            use! cache = start shop defaults
            use updates = cache.SubscribeAsync().GetAsyncEnumerator()
            let! _ = next updates
            let! _ = Task.WhenAll [ for cents in 1..300 -> put shop "p/tea" cents ]
            let! _ = put shop "p/brief" 1
            let! _ = shop.Table.DeleteAsync "p/brief"
            let! last = put shop "p/milk" 1
            let! _ = cache.WaitForRevisionAsync last

            for _ in 1..255 do
                let! update = next updates
                Expect.sequenceEqual update.ChangedKeys [ "p/tea" ] "a single revision"

            let! merged = next updates
            Expect.equal (merged.Snapshot.Revision, Set merged.ChangedKeys) (last, set [ "p/tea"; "p/milk" ]) "the rest"
        })

let private noAllocation =
    withShop "a read allocates nothing" (fun shop ->
        task {
            let! _ = put shop "p/tea" 3
            use! cache = start shop defaults
            let read () = cache.Snapshot["p/tea"].Cents = 3 && not (cache.Snapshot.ContainsKey "p/milk")
            read () |> ignore
            let before = GC.GetAllocatedBytesForCurrentThread()
            let isRight = read ()
            let allocated = GC.GetAllocatedBytesForCurrentThread() - before
            Expect.equal (isRight, allocated) (true, 0L) "the result and the bytes"
        })

let private rejections =
    withShop "a revision that does not parse or validate is rejected as a whole, until it is corrected" (fun shop ->
        task {
            let! _ = put shop "p/tea" 3

            let options =
                CacheOptions<Price>(
                    StartTimeout = testTimeout,
                    ValidateValue = (fun price -> if price.Cents > 0 then null else "not positive"),
                    ValidateSnapshot =
                        (fun snapshot -> if snapshot.Count > 2 then failwith "too many" else ValueTask<string | null>(result = null))
                )

            use! cache = start shop options
            use updates = cache.SubscribeAsync().GetAsyncEnumerator()
            let! _ = next updates
            let! good = put shop "p/tea" 4
            let! _ = next updates

            for value, reason in [ "{", "key p/milk"; """{"cnets": 1}""", "missing required"; """{"cents": 0}""", "not positive" ] do
                let! bad = shop.Table.TryCommitAsync(TableTransaction().Put("p/milk", value).PutJson("p/tea", { Cents = 5 }, json))
                let! error = ClientCalls.catchFailure (cache.WaitForRevisionAsync bad.Revision)
                Expect.stringContains error.Message reason "the wait's error"
                Expect.equal error.Kind FailureKind.Applied "the write must not be repeated"
                do! waitForState cache CacheState.Rejected
                Expect.equal (cache.Snapshot.Revision, content cache.Snapshot) (good, [ "p/tea", 4 ]) "the last good snapshot"

            let! earlier = cache.WaitForRevisionAsync good
            Expect.equal earlier.Revision good "a wait for an accepted revision"
            let! _ = put shop "p/third" 1
            let! crowded = put shop "p/milk" 1
            let! error = ClientCalls.catchFailure (cache.WaitForRevisionAsync crowded)
            Expect.stringContains error.Message "too many" "the exception of a validator"

            let! _ = shop.Table.DeleteAsync "p/third"
            let! corrected = next updates
            Expect.equal (content corrected.Snapshot) [ "p/milk", 1; "p/tea", 5 ] "the corrected snapshot"
            Expect.equal (Set corrected.ChangedKeys) (set [ "p/milk"; "p/tea" ]) "all changes since the last good one"
            do! waitForState cache CacheState.Current
        })

let private sizeLimit =
    withShop "a cache above its limit does not start, and a running one keeps its snapshot until the keys fit again" (fun shop ->
        task {
            let options = CacheOptions<Price>(StartTimeout = testTimeout, MaxBytes = 600L)
            let! _ = put shop "p/1" 1
            use! cache = start shop options
            let! _ = put shop "p/2" 2
            let! _ = put shop "p/3" 3
            do! waitForState cache CacheState.TooLarge
            Expect.equal cache.Snapshot.Count 2 "the last snapshot that fits"
            let! error = ClientCalls.catchFailure (start shop options)
            Expect.stringContains error.Message "limit of 600 bytes" "the error of a start"

            let! deleted = shop.Table.DeleteAsync "p/1"
            let! snapshot = cache.WaitForRevisionAsync deleted.Revision
            Expect.equal (content snapshot) [ "p/2", 2; "p/3", 3 ] "the keys that fit"
            do! waitForState cache CacheState.Current
        })

let private files =
    withShop "a cache starts from its file while no node answers, but not from a damaged, foreign or invalid one" (fun shop ->
        task {
            let path = shop.Fleet.Path "new/prices.snapshot"
            let options = CacheOptions<Price>(SnapshotFile = path, StartTimeout = TimeSpan.Zero)
            let! first = start shop (CacheOptions<Price>(SnapshotFile = path, StartTimeout = testTimeout))
            let! revision = put shop "p/tea" 3
            let! _ = first.WaitForRevisionAsync revision
            first.Dispose()
            do! shop.Node.Stop()

            let saved = File.ReadAllBytes path
            let refusedBy (starting: Task<TableCache<Price>>) = ClientCalls.catchFailure starting :> Task
            do! refusedBy (shop.Client.CacheJsonAsync("default", "q/", json, options))
            do! refusedBy (start shop (CacheOptions<Price>(SnapshotFile = path, StartTimeout = TimeSpan.Zero, MaxBytes = 1L)))

            do!
                refusedBy (
                    start shop (CacheOptions<Price>(SnapshotFile = path, StartTimeout = TimeSpan.Zero, ValidateValue = fun _ -> "no"))
                )

            for index in 0 .. saved.Length - 1 do
                for damaged in [ Array.updateAt index (saved[index] ^^^ 1uy) saved; Array.take index saved ] do
                    File.WriteAllBytes(path, damaged)
                    Expect.isNull (SnapshotFile(path, "default", "p/").Read()) $"a file that is damaged at byte {index}"

            File.WriteAllBytes(path, saved)
            use! cache = start shop options
            Expect.equal (cache.Snapshot.Revision, content cache.Snapshot) (revision, [ "p/tea", 3 ]) "the file's snapshot"
            Expect.isTrue cache.Status.Staleness.HasValue "its age is known"
            do! waitForState cache CacheState.Disconnected

            do! shop.Node.Start()
            let! later = put shop "p/tea" 4
            let! current = cache.WaitForRevisionAsync later
            Expect.equal (content current) [ "p/tea", 4 ] "it catches up"
        })

/// The status handler runs after readers get a snapshot, and before the cache has done anything else with it.
let private lastSnapshot =
    withShop "a disposed cache leaves the last snapshot that readers could see in its file" (fun shop ->
        task {
            let path = shop.Fleet.Path "prices.snapshot"
            let onCurrent = ref ignore

            let handleStatus (status: CacheStatus) = if status.State = CacheState.Current then onCurrent.Value()

            use! cache = start shop (CacheOptions<Price>(SnapshotFile = path, StartTimeout = testTimeout, StatusChanged = handleStatus))
            let! _ = shop.Table.PutAsync("p/tea", "{")
            do! waitForState cache CacheState.Rejected
            let lastSeen = TaskCompletionSource<int64>(TaskCreationOptions.RunContinuationsAsynchronously)

            onCurrent.Value <-
                fun () ->
                    let revision = cache.Snapshot.Revision
                    cache.Dispose()
                    lastSeen.SetResult revision

            let! corrected = put shop "p/tea" 3
            let! seen = lastSeen.Task.WaitAsync testTimeout
            Expect.equal seen corrected "the last snapshot"
            let saved = nonNull (SnapshotFile(path, "default", "p/").Read())
            Expect.equal (saved.Revision, [ for entry in saved.Entries -> entry.Key ]) (corrected, [ "p/tea" ]) "the file"
        })

let private sharedFile =
    withShop "a cache reports a file that it cannot write, or that another cache writes too" (fun shop ->
        task {
            let options path = CacheOptions<Price>(StartTimeout = testTimeout, SnapshotFile = shop.Fleet.Path path)
            File.WriteAllText(shop.Fleet.Path "file", "")
            use! blocked = start shop (options "file/snapshot")
            Expect.equal blocked.Status.State CacheState.FileNotWritten "the state"

            let leftover = shop.Fleet.Path "snapshot.crashed.part"
            File.WriteAllText(leftover, "")
            File.SetLastWriteTimeUtc(leftover, File.GetLastWriteTimeUtc leftover - TimeSpan.FromHours 1.)
            use! cache = start shop (options "snapshot")
            Expect.isFalse (File.Exists leftover) "the temporary file of a crashed process"
            use! _other = shop.Client.CacheJsonAsync("default", "q/", json, options "snapshot")
            let! _ = put shop "p/tea" 3
            do! waitForState cache CacheState.FileNotWritten
            Expect.stringContains (nonNull cache.Status.Problem) "give each cache its own file" "the problem"
        })

let private replacedSite =
    onRealNodes "a replaced leader site confirms no lost write to a cache that shows its successor's history" (fun fleet ->
        task {
            let! former = fleet.Leader()
            let! next = fleet.Follower former
            let! kept = former.Put("key", "kept")
            do! next.WaitForRevision kept
            [ former; next ] |> List.iter _.Link.Close()
            let! lost = former.Put("key", "lost")
            do! next.Run "site promote --force --yes" |> succeeds

            let session = Session.Begin()

            let optionsFor (node: Node) timeout =
                ClientOptions(Endpoints = [| Endpoint("127.0.0.1", node.Ports.Clients) |], Session = session, Timeout = timeout)

            use atNext = new CacheConnection(optionsFor next testTimeout, "default", "", null)
            let! _ = atNext.ProbeAsync Threading.CancellationToken.None
            do! atNext.ConfirmRevisionAsync(kept, Threading.CancellationToken.None)

            use atFormer = new CacheConnection(optionsFor former (TimeSpan.FromSeconds 2.), "default", "", null)

            try
                do! atFormer.ConfirmRevisionAsync(lost, Threading.CancellationToken.None)
                failtest "the lost write was confirmed"
            with :? RegattaException as error ->
                Expect.equal error.Kind FailureKind.OutcomeUnknown error.Message
        })

let tests =
    testList "caches" [ revisions; slowSubscriber; noAllocation; rejections; sizeLimit; files; lastSnapshot; sharedFile; replacedSite ]
