module Regatta.Storage.Tests.LoaderTests

open System
open System.Text
open Expecto
open Regatta.Core
open Regatta.Storage
open Regatta.Storage.Stores
open Regatta.Storage.Tests

let private utf8 (text: string) = Encoding.UTF8.GetBytes text

/// Loads and scrubs a table, and checks that it has the last record of each key. Returns the sizes of its files.
let private load (records: (string * byte array) list) =
    use scratch = new TempDirectory()
    use environment = Store.environment StorageOptions.Default

    using (new TableBulkLoader(scratch.PathOf "work", Store.incarnation, environment)) (fun loader ->
        for page in List.chunkBySize 3 records do
            loader.Add [ for key, value in page -> ImportedRecord(KeyRecord(utf8 key, RecordHeader(2L, 3L, 1L), value), 0L) ]

        loader.Complete(3L, SiteEpoch(), HistoryBreak(), scratch.PathOf "table"))

    use store = Store.openAt (scratch.PathOf "table") environment
    use view = (store :> ITableReader).OpenView()
    use cursor = view.Scan(KeyRange.From ReadOnlyMemory.Empty)

    for KeyValue(key, value) in Map records do
        Expect.isTrue (cursor.MoveNext() && cursor.Key.SequenceEqual(ReadOnlySpan(utf8 key))) $"key {key}"
        Expect.isTrue (cursor.Value.SequenceEqual(ReadOnlySpan value)) $"the value of {key}"

    Expect.isFalse (cursor.MoveNext()) "further keys"
    [ for number in store.VerifyMetadataAndListSsts() -> store.VerifyFile(number, scratch.PathOf "scrub") ]

let tests =
    testList
        "table loader"
        [ testCase "sorted records are compressed" (fun () ->
              let sizes = load [ for number in 1000..1999 -> string number, Array.zeroCreate 1000 ]
              Expect.isLessThan (List.sum sizes) 200_000L "bytes on disk")

          testCase "sorted records fill files of 64 MiB" (fun () ->
              let noise = Array.zeroCreate<byte> 16_000
              Random(1).NextBytes noise
              let sizes = load [ for number in 1000..5499 -> string number, noise ]
              Expect.equal (sizes |> List.filter (fun bytes -> bytes > 1_000_000L)).Length 2 $"large files among {sizes}")

          testCase "of unsorted records, the last one of each key wins" (fun () ->
              for keys in [ ""; "aa"; "abcdb"; "bdfaffgg"; "dcba" ] do
                  load [ for index, key in Seq.indexed keys -> string key, [| byte index |] ] |> ignore) ]
