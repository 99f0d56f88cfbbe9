/// Tests that a table's files, and those that it keeps open, follow from its size and not from its age.
module Regatta.Storage.Tests.FileCountTests

open System
open System.IO
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.Storage
open Regatta.Storage.Rocks
open Regatta.Storage.Stores
open Regatta.Storage.Tests
open Regatta.Testing

let private dataFiles directory = Directory.GetFiles(directory, "*.sst").Length
let private ascending (number: int) = $"key-%08d{number}"

/// Waits until RocksDB has no compaction left, and has deleted their inputs.
let private waitForCompactions (store: TableStore) =
    let options = Native.rocksdb_wait_for_compact_options_create ()
    Native.rocksdb_wait_for_compact_options_set_wait_for_purge (options, 1uy)
    let mutable error = 0n
    Native.rocksdb_wait_for_compact (store.Database.DangerousGetHandle(), options, &error)
    Expect.equal error 0n "the compactions have succeeded"
    Native.rocksdb_wait_for_compact_options_destroy options

let private mergeAll (store: TableStore) =
    waitForCompactions store

    while store.MergeSmallFiles(fun () -> Int64.MaxValue) do
        waitForCompactions store

/// Data files under a directory that this process has open.
let private openDataFiles (root: string) =
    Directory.GetFileSystemEntries "/proc/self/fd"
    |> Seq.choose (fun link -> Option.ofObj (FileInfo(link).LinkTarget))
    |> Seq.filter (fun path -> path.StartsWith(root, StringComparison.Ordinal) && path.EndsWith(".sst", StringComparison.Ordinal))
    |> Seq.length

/// Without merges: two files for each flush.
let private flushWithoutMerging directory flushes =
    use environment = Store.environment StorageOptions.Default
    use store = Store.openAt directory environment

    for number in 1..flushes do
        Store.put store (ascending number) "value"
        store.Flush()
        // If its compactions fall behind, RocksDB merges the files of level 0.
        waitForCompactions store

    Expect.isGreaterThanOrEqual (dataFiles directory) (2 * flushes) "the pile"

let private expectAll store count =
    for number in 1..count do
        Expect.equal (Store.tryGet store (ascending number)) (Some "value") (ascending number)

/// A month of one put a minute, with the node's default limits of the changelog. A flush costs about 15 ms of CPU.
let private simulateMonth name (key: int -> string) tables perFlush =
    testCase $"a month of slow writes with %s{name} keys leaves fewer than 20 data files a table" (fun () ->
        let minutes = 30 * 24 * 60
        let limits = ChangelogLimits(1_000_000L, 1L <<< 30, TimeSpan.FromDays 7.0)
        let value = Array.zeroCreate<byte> 128
        Random(Seed.current).NextBytes value
        use scratch = new TempDirectory()
        let clock = FakeTimeProvider()
        use environment = new StorageEnvironment(StorageOptions.Default, clock)
        let stores = [ for table in 1..tables -> Store.openAt (scratch.PathOf $"table-%d{table}") environment ]

        try
            for first in 1..perFlush..minutes do
                clock.Advance(TimeSpan.FromMinutes(float perFlush))

                for store in stores do
                    Store.apply store [ for number in first .. first + perFlush - 1 -> [ Store.Put(key number, value) ] ]
                    store.CompactChangelog limits |> ignore
                    store.Flush()
                    mergeAll store
                    Expect.isLessThan (dataFiles store.Directory) 20 $"data files after %d{first} minutes"

            for store in stores do
                use view = store.OpenView()
                Expect.equal (Store.content view).Length minutes "keys"
                Expect.isLessThan (Directory.GetFiles(store.Directory).Length - dataFiles store.Directory) 12 "other files"
        finally
            stores |> List.iter _.Dispose())

/// Feeds files of one size to the policy, as flushes with ascending keys do. Returns the files that remain, and the bytes rewritten.
let private simulate family (bytes: int64) flushes =
    let rec merge (files: LiveFile list) rewritten =
        match List.ofSeq (SstMergePicker.PickMergeRuns files) with
        | [] -> files, rewritten
        | run :: _ ->
            let first = List.findIndex ((=) run[0]) files
            let total = run |> Array.sumBy _.Bytes
            merge (files[.. first - 1] @ LiveFile(family, 6, run[0].Name, total) :: files[first + run.Length ..]) (rewritten + total)

    // RocksDB moves four files at a time out of level 0.
    (([], 0L), List.chunkBySize 4 [ 1..flushes ])
    ||> List.fold (fun (files, rewritten) moved ->
        merge (files @ [ for name in moved -> LiveFile(family, 6, string name, bytes) ]) rewritten)

let tests =
    testList
        "number of files"
        [ simulateMonth "ascending" ascending (Scale.pick 1 100) (Scale.pick 720 120)
          // In the long scale with the default flush interval of 5 minutes.
          simulateMonth "descending" (fun number -> ascending (99_999_999 - number)) 1 (Scale.pick 720 5)

          testCase "a busy table does not rewrite its changelog, and rewrites its data once" (fun () ->
              let bytes = 6L <<< 20
              Expect.equal (snd (simulate Family.Changelog bytes 200)) 0L "bytes of the changelog"
              let files, rewritten = simulate Family.Data bytes 200
              Expect.equal (files.Length, rewritten) (50, 200L * bytes) "files and rewritten bytes of the data")

          testCase "flushes of 256 KiB end in files of 16 MiB, and each byte is rewritten fewer than 10 times" (fun () ->
              let files, rewritten = simulate Family.Data (256L <<< 10) 4096
              Expect.isLessThanOrEqual files.Length (64 + 3) "files of 1 GiB"
              Expect.isLessThan rewritten (10L <<< 30) "rewritten bytes")

          testCase "a table with a pile of files opens within a low limit of open files, and merges them" (fun () ->
              Needs.linux "/proc"
              use scratch = new TempDirectory()
              let directory = scratch.PathOf "table"
              flushWithoutMerging directory 60
              // Room for 4 tables, and 25 files to lend.
              use environment = Store.environment (StorageOptions(OpenFiles = OpenFileLimit 500L))

              do
                  use store = Store.openAt directory environment
                  expectAll store 60
                  Expect.isLessThanOrEqual (openDataFiles directory) (10 + 25) "open files"
                  let pile = dataFiles directory
                  Expect.isFalse (store.MergeSmallFiles(fun () -> 1000L)) "a merge without room for it"
                  Expect.equal (dataFiles directory) pile "data files while the disk is full"
                  mergeAll store
                  Expect.isLessThan (dataFiles directory) 20 "data files"

              use store = Store.openAt directory environment
              expectAll store 60
              Expect.equal store.OldestRevision 1L "the changelog is complete"
              store.Verify())

          testCase "tables that outgrow the limit of open files keep only their share open, and a closed table returns it" (fun () ->
              Needs.linux "/proc"
              use scratch = new TempDirectory()
              use environment = Store.environment (StorageOptions(OpenFiles = OpenFileLimit 500L))

              do
                  use first = Store.openAt (scratch.PathOf "first") environment
                  use second = Store.openAt (scratch.PathOf "second") environment

                  // Without merges, so that the files stand for those of large tables.
                  for number in 1..30 do
                      for store in [ first; second ] do
                          Store.put store (ascending number) "value"
                          store.Flush()
                          waitForCompactions store
                          store.Database.AdjustOpenFileLimit(dataFiles store.Directory)

                  expectAll first 30
                  expectAll second 30
                  Expect.isGreaterThan (dataFiles first.Directory) 60 "data files"
                  Expect.isLessThanOrEqual (openDataFiles scratch.Path) (10 + 10 + 25) "open files"

              flushWithoutMerging (scratch.PathOf "third") 12
              use third = Store.openAt (scratch.PathOf "third") environment
              Expect.equal (openDataFiles scratch.Path) (dataFiles third.Directory) "the next table keeps all its files open")

          testCase "with the highest limit of tables, each keeps two data files open and can read all others" (fun () ->
              Needs.linux "/proc"
              use scratch = new TempDirectory()
              let limit = OpenFileLimit(420L, ConfiguredMaxTables = 100)
              Expect.equal (limit.MaxTables, limit.MaxConnections) (2, 4) "tables and connections"
              flushWithoutMerging (scratch.PathOf "table") 20
              use environment = Store.environment (StorageOptions(OpenFiles = limit))
              use _ = Store.openAt (scratch.PathOf "other") environment
              use store = Store.openAt (scratch.PathOf "table") environment
              expectAll store 20
              Expect.isLessThanOrEqual (openDataFiles store.Directory) 2 "open files")

          testCase "tables that are opened after a large loan take no files from connections" (fun () ->
              let limit = OpenFileLimit 20_000L
              let budget = OpenFileBudget limit
              let otherFiles, reservedFiles, rocksMargin = 6, 400, 10

              let openFiles files =
                  match budget.AdjustMaxOpenFiles(obj (), files) with
                  | -1 -> files + otherFiles
                  | most -> most - rocksMargin + otherFiles

              let tables = openFiles 100_000 + List.sum [ for _ in 2 .. limit.MaxTables -> openFiles 20 ]
              Expect.isLessThanOrEqual (tables + limit.MaxConnections + reservedFiles) 20_000 "open files")

          testCase "restarts leave no files behind" (fun () ->
              use scratch = new TempDirectory()
              use environment = Store.environment StorageOptions.Default

              let filesAfter restarts =
                  for _ in 1..restarts do
                      (Store.openAt (scratch.PathOf "table") environment).Dispose()

                  Directory.GetFiles(scratch.PathOf "table").Length

              let few = filesAfter 3
              Expect.equal (filesAfter 10) few "files") ]
