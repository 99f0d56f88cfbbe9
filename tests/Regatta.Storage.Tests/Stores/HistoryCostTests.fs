/// What the index of old key versions costs, counted in steps of RocksDB's iterators. See docs/performance.md#what-a-call-costs.
module Regatta.Storage.Tests.HistoryCostTests

open System
open Expecto
open Regatta.Core
open Regatta.Core.Apply
open Regatta.Core.Codecs
open Regatta.Storage
open Regatta.Storage.Stores

let private key = Bytes.ofText "key"

/// RocksDB's internal_key_skipped_count, which counts each step to the next entry.
let private steps = Native.count [ 10 ]

/// Writes so many versions of the key, each in a revision of its own.
let private overwrite (store: TableStore) (count: int) =
    let writer = EntryWriter()

    for _ in 1..count do
        writer.Append(PutCommand(key, key, false))

    TableStateMachine(store, Guid.Empty).Apply(ReadOnlySpan [| CommittedEntry(store.Applied.Index + 1L, 1L, writer.ToPayload(), null) |])

let private withVersions (count: int) (body: TableStore -> int64) =
    use scratch = new TempDirectory()
    use environment = Store.environment StorageOptions.Default
    use store = Store.openAt (scratch.PathOf "table") environment
    store.OpenHistory()
    overwrite store count
    body store

let private pastReads =
    testCase "a read at an earlier revision costs the same among 10,000 versions of its key as among 100" (fun () ->
        let costAmong count =
            withVersions count (fun store ->
                steps (fun () ->
                    use view = nonNull (store.OpenViewAt(int64 count / 2L))
                    let versions = [ for _, header, _ in Store.content view -> header.Version ]
                    Expect.equal versions [ int64 count / 2L ] "the version"))

        Expect.isLessThan (costAmong 10_000) (costAmong 100 + 20L) "steps")

let private cleanup =
    testCase "cleaning the index costs the same for each write with 160,000 readable revisions as with 40,000" (fun () ->
        let costWith (readable: int) =
            withVersions (2 * readable) (fun store ->
                // The newer half of the changelog is readable.
                let limits = ChangelogLimits(2L * int64 readable, Nullable(), Nullable())

                let writeAndClean () =
                    overwrite store 10_000
                    store.UpdateValueSaveCutoff limits

                    steps (fun () ->
                        store.CompactChangelog limits |> ignore
                        store.CompactChangelog limits |> ignore

                        while store.IsSweepingHistory do
                            store.CompactChangelog limits |> ignore)

                // The first pass also deletes what the set-up wrote.
                writeAndClean () |> ignore
                List.sum [ for _ in 1..4 -> writeAndClean () ])

        let small, large = costWith 40_000, costWith 160_000
        Expect.isGreaterThan large 160_000L "steps, which include one whole pass"
        Expect.isLessThan large (small * 3L / 2L) "steps for 40,000 writes")

let tests = testList "cost of old versions" [ pastReads; cleanup ]
