/// Tests what a read costs when the block cache is too small for a table, and what a small table costs when the cache is large.
module Regatta.Storage.Tests.BlockCacheTests

open System
open Expecto
open Regatta.Storage
open Regatta.Storage.Rocks
open Regatta.Storage.Stores
open Regatta.Storage.Tests

let private keys = 60_000
let private key (number: int) = $"key-%08d{number}"

let private fill (store: TableStore) count =
    let random = Random 1

    let value () =
        let bytes = Array.zeroCreate<byte> 32
        random.NextBytes bytes
        bytes

    Store.apply store [ [ for number in 1..count -> Store.Put(key number, value ()) ] ]
    store.Flush()
    Store.compact store

let private opened (scratch: TempDirectory) body =
    use environment = Store.environment StorageOptions.Default
    use store = Store.openAt (scratch.PathOf "table") environment
    body store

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
              use scratch = new TempDirectory()
              opened scratch (fun store -> fill store keys)
              Expect.isLessThan (coldReadBytes scratch) maxColdReadBytes "bytes")

          testCase "the blocks of replaced files leave the cache" (fun () ->
              use scratch = new TempDirectory()
              use environment = Store.environment (StorageOptions(BlockCacheBytes = (1L <<< 30)))
              use store = Store.openAt (scratch.PathOf "table") environment

              let usage =
                  [ for _ in 1..8 do
                        fill store 5000
                        Store.content store.LatestView |> ignore
                        environment.BlockCacheUsage ]

              Expect.isLessThan (List.last usage) (3L * usage.Head) $"bytes after each round: %A{usage}") ]
