/// Tests what a read costs when the block cache is too small for a table, and what a small table costs when the cache is large.
module Regatta.Storage.Tests.BlockCacheTests

open System
open System.IO
open Expecto
open Regatta.Storage
open Regatta.Storage.Rocks
open Regatta.Storage.Stores
open Regatta.Storage.Tests

let private keys = 60_000
let private key (number: int) = $"key-%08d{number}"
let private unlimitedSpace () = Int64.MaxValue

let private fill (store: TableStore) count =
    let random = Random 1

    let value () =
        let bytes = Array.zeroCreate<byte> 32
        random.NextBytes bytes
        bytes

    Store.apply store [ [ for number in 1..count -> Store.Put(key number, value ()) ] ]
    store.Flush()
    Store.compact store

/// Makes the store write its files as 1.0.0-rc.1 did.
let private useUnpartitionedFilters (store: TableStore) =
    let mutable error = 0n
    let names, values = [| "block_based_table_factory" |], [| "{index_type=kBinarySearch;partition_filters=false}" |]

    LibRocksDb.rocksdb_set_options_cf (
        store.Database.DangerousGetHandle(),
        store.Database.FamilyHandle Family.Data,
        1,
        names,
        values,
        &error
    )

    Expect.equal error 0n "the option is set"

let private opened (scratch: Scratch) body =
    use environment = Store.environment StorageOptions.Default
    use store = Store.openAt (scratch.Path "table") environment
    body store

let private table prepare =
    let scratch = new Scratch()

    opened scratch (fun store ->
        prepare store
        fill store keys)

    scratch

/// The bytes that a get reads from the files when nothing is cached.
let private coldReadBytes scratch =
    opened scratch (fun store ->
        let blockReadBytes = 3
        Native.count [ blockReadBytes ] (fun () -> Expect.isSome (Store.tryGet store (key 777)) "the key"))

/// A data block, and one partition each of the filter and the index.
let private maxColdReadBytes = 18L <<< 10

let tests =
    testList
        "block cache"
        [ testCase "a get reads only a piece of a file's filter and index" (fun () ->
              use scratch = table ignore
              Expect.isLessThan (coldReadBytes scratch) maxColdReadBytes "bytes"
              opened scratch (fun store -> Expect.isFalse (store.UpgradeNextFile(scratch.Root, unlimitedSpace)) "a new file is rewritten"))

          testCase "a file of 1.0.0-rc.1 is rewritten once, when there is room" (fun () ->
              use scratch = table useUnpartitionedFilters
              Expect.isGreaterThan (coldReadBytes scratch) (4L * maxColdReadBytes) "bytes before"

              opened scratch (fun store ->
                  let before = Store.content store.LatestView

                  let calls =
                      [ for free in [ (fun () -> 1000L); unlimitedSpace; unlimitedSpace ] -> store.UpgradeNextFile(scratch.Root, free) ]

                  Expect.equal calls [ false; true; false ] "which calls have rewritten a file"
                  Expect.isTrue (Store.content store.LatestView = before) "the content is unchanged")

              Expect.isLessThan (coldReadBytes scratch) maxColdReadBytes "bytes after")

          testCase "a damaged file of 1.0.0-rc.1 is left to the repair, and the table goes on" (fun () ->
              use scratch = table useUnpartitionedFilters
              let file = Directory.GetFiles(scratch.Path "table", "*.sst") |> Array.maxBy (fun path -> FileInfo(path).Length)
              File.WriteAllBytes(file, File.ReadAllBytes file |> Array.mapi (fun at old -> if at = 100 then ~~~old else old))

              opened scratch (fun store ->
                  Expect.isFalse (store.UpgradeNextFile(scratch.Root, unlimitedSpace)) "the file is rewritten"
                  Expect.isNotNull store.Damage "the damage"
                  Store.put store "later" "value"
                  store.Flush()))

          testCase "the blocks of replaced files leave the cache" (fun () ->
              use scratch = new Scratch()
              use environment = Store.environment (StorageOptions(BlockCacheBytes = (1L <<< 30)))
              use store = Store.openAt (scratch.Path "table") environment

              let usage =
                  [ for _ in 1..8 do
                        fill store 5000
                        Store.content store.LatestView |> ignore
                        environment.BlockCacheUsage ]

              Expect.isLessThan (List.last usage) (3L * usage.Head) $"bytes after each round: %A{usage}") ]
