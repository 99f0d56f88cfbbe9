/// Tests of compactions on a nearly full disk, with a RocksDB that cannot abort its own, as on Windows.
module Regatta.Storage.Tests.SpaceTests

open System
open Expecto
open Regatta.Storage
open Regatta.Storage.Rocks
open Regatta.Storage.Stores
open Regatta.Storage.Tests

/// If RocksDB compacts by itself, it stops writes at 36 files in level 0.
let private flushCount = 50

let private flushPuts (store: TableStore) (count: int) (valueBytes: int) =
    let random = Random 1

    let put number =
        let value = Array.zeroCreate valueBytes
        random.NextBytes value
        Store.Put($"k%06d{number}", value)

    Store.apply store [ List.init count put ]
    store.Flush()

let private countDataFiles (store: TableStore) =
    store.Database.ListFiles() |> Seq.filter (fun file -> file.Family = Family.Data) |> Seq.length

/// Flushes many small writes to a table of 20 MB, whose compactions may use `spareBytes`.
let private afterFlushes (spareBytes: int64) (check: TableStore -> unit) =
    use scratch = new TempDirectory()
    use environment = new StorageEnvironment(StorageOptions.Default, TimeProvider.System, CanAbortCompactions = false)
    use store = Store.openAt (scratch.PathOf "table") environment
    flushPuts store 20_000 1_000
    store.AllowCompactions spareBytes

    for _ in 1..flushCount do
        flushPuts store 2 10

    check store

let tests =
    testList
        "compactions that RocksDB cannot abort"
        [ testCase "do not begin if the table might not fit, and manual ones replace them" (fun () ->
              afterFlushes 10_000_000L (fun store ->
                  Expect.isGreaterThan (countDataFiles store) flushCount "the files before a manual compaction"
                  store.CompactIfDue()
                  Expect.isLessThan (countDataFiles store) 4 "the files after it"))

          testCase "run if the table fits" (fun () ->
              afterFlushes 1_000_000_000L (fun store -> Expect.isLessThan (countDataFiles store) flushCount "the files")) ]
