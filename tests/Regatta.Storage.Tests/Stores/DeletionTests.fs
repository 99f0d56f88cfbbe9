/// Tests of the cost of reads after many deletions.
module Regatta.Storage.Tests.DeletionTests

open System
open System.IO
open System.Threading
open Expecto
open Regatta.Core
open Regatta.Core.Apply
open Regatta.Core.Codecs
open Regatta.Storage
open Regatta.Storage.Stores
open Regatta.Storage.Tests

let private records = 20_000
let private key number = Bytes.ofText $"k%06d{number}"
let private all = KeyRange.Interval(key 0, key records)

/// Applies commands as one entry of the log.
let private apply (store: TableStore) (commands: TableCommand seq) =
    let writer = EntryWriter()
    Seq.iter writer.Append commands
    TableStateMachine(store, Guid.Empty).Apply(ReadOnlySpan [| CommittedEntry(store.Applied.Index + 1L, 1L, writer.ToPayload(), null) |])

let private put number value = PutCommand(key number, Bytes.ofText value, false) :> TableCommand
let private delete range = DeleteRangeCommand(range, false, false) :> TableCommand

/// A table with 20,000 records in its files, and one after them.
let private filled body =
    use scratch = new TempDirectory()
    use environment = Store.environment StorageOptions.Default
    use store = Store.openAt (scratch.PathOf "table") environment
    apply store [ for number in 0..records -> put number "value" ]
    store.Flush()
    body store

/// How many deleted entries the database passes until it finds the first record.
let private skippedTombstones (store: TableStore) =
    Native.count [ 10; 11 ] (fun () ->
        use view = store.OpenView()
        use cursor = view.Scan(KeyRange.From ReadOnlyMemory.Empty)
        Expect.isTrue (cursor.MoveNext()) "there is a record")

let tests =
    testList
        "deleted records"
        [ testCase "a read skips a range of 20,000 records that was just deleted" (fun () ->
              filled (fun store ->
                  apply store [ delete all ]
                  Expect.isLessThan (skippedTombstones store) 3_000L "of 20,000"))

          testCase "deleted keys that reads keep stepping over are compacted, also if they are too few for RocksDB to care" (fun () ->
              filled (fun store ->
                  apply store [ for number in 0..3_999 -> delete (KeyRange.Single(key number)) ]
                  let compactWith (freeBytes: int64) = store.CompactSkippedDeletions(fun () -> freeBytes)

                  let poll times =
                      for _ in 1..times do
                          Expect.isGreaterThanOrEqual (skippedTombstones store) 4_000L "before the compaction"

                  poll 10
                  compactWith Int64.MaxValue
                  poll 50
                  compactWith 1000L
                  poll 1
                  compactWith Int64.MaxValue
                  Expect.isLessThan (skippedTombstones store) 10L "after it"
                  use view = store.OpenView()
                  Expect.hasLength (Store.content view) (records + 1 - 4_000) "the records"))

          testCase "a compaction of deleted keys that meets a damaged file says so, and marks the table for repair" (fun () ->
              filled (fun store ->
                  apply store [ for number in 0..3_999 -> delete (KeyRange.Single(key number)) ]

                  for _ in 1..100 do
                      skippedTombstones store |> ignore

                  for sst in DirectoryInfo(store.Directory).GetFiles "*.sst" |> Array.filter (fun sst -> sst.Length > 20_000L) do
                      use file = sst.Open(FileMode.Open, FileAccess.Write, FileShare.ReadWrite)
                      file.Position <- file.Length / 2L
                      file.Write("damage"B, 0, 6)

                  let compact () = store.CompactSkippedDeletions(fun () -> Int64.MaxValue)
                  Expect.throwsT<StorageCorruptionException> compact "the compaction"
                  Expect.stringContains (string store.Damage) "The files of this table are damaged" "the mark"))

          testCase "a range delete removes earlier records and no later ones" (fun () ->
              filled (fun store ->
                  let found = [ 5; 1_500; 19_999; records ]
                  apply store [ put 5 "old"; delete all; put 1_500 "new"; put 5 "new" ]
                  apply store [ put 19_999 "new" ]

                  let check when' =
                      use view = store.OpenView()
                      let content = [ for key, _, value in Store.content view -> key, value ]
                      let expected = [ for number in found -> $"k%06d{number}", (if number = records then "value" else "new") ]
                      Expect.equal content expected when'

                  check "in memory"
                  store.Flush()
                  check "flushed"
                  Store.compact store
                  check "compacted"))

          testCase "records that were deleted individually do not slow down reads after a flush" (fun () ->
              filled (fun store ->
                  apply store [ for number in 0 .. records - 1 -> delete (KeyRange.Single(key number)) ]
                  Expect.isTrue store.HasManyDeletions "it is worth a flush"
                  store.Flush()
                  Expect.isFalse store.HasManyDeletions "flushed"
                  // The compaction comes by itself, in the background.
                  Expect.isTrue (SpinWait.SpinUntil((fun () -> skippedTombstones store < 3_000L), TimeSpan.FromMinutes 1.0)) "compacted")) ]
