/// What large and old values cost, and that the checks of a table's files cover them.
module Regatta.Storage.Tests.LargeValueTests

open System
open System.Collections.Immutable
open System.IO
open System.Threading
open Expecto
open Regatta.Core
open Regatta.Core.Queries
open Regatta.Storage
open Regatta.Storage.Stores
open Regatta.Storage.Tests
open Regatta.Storage.Tests.KeyHistoryTests
open Regatta.Storage.Tests.LargeValues
open Regatta.Testing

let private all = KeyRange.From ReadOnlyMemory.Empty
let private put (table: RestartingTable) key value = table.Apply(PutCommand(bytes key, value, false)) |> ignore
let private delete (table: RestartingTable) keys = table.Apply(DeleteRangeCommand(keys, false, false)) |> ignore
let private blobBytes (store: TableStore) = store.Database.ListBlobFiles() |> Seq.sumBy _.Bytes

let private withTable name (body: RestartingTable -> unit) =
    test name {
        use scratch = new TempDirectory()
        use environment = Store.environment StorageOptions.Default
        use table = new RestartingTable(scratch.PathOf "table", environment)
        body table
    }

let private flipByte (path: string) (offset: int) =
    use file = new FileStream(path, FileMode.Open, FileAccess.ReadWrite, FileShare.ReadWrite)
    file.Position <- offset
    let original = file.ReadByte()
    file.Position <- offset
    file.WriteByte(byte original ^^^ 1uy)

let private reads =
    [ withTable "names, counts, compares, small neighbours and deletes read no large value" (fun table ->
          put table "large" (noise (Random 1) 100_000)
          put table "small" (bytes "1")
          table.Restart true
          // Any read of the value now fails.
          flipByte (Array.exactlyOne (blobFiles table.Store)) 50_000
          use view = table.Store.OpenView()

          for keys, count in [ all, 2L; KeyRange.Single(bytes "large"), 1L ] do
              Expect.equal (TableQueries.Range(view, RangeQuery(keys, 0L, true, false), 1 <<< 20)).Count count "names"
              Expect.equal (TableQueries.Range(view, RangeQuery(keys, 0L, false, true), 1 <<< 20)).Count count "a count"
              let compare = Compare(keys, CompareOperator.Greater, CompareTarget.ModRevision, ReadOnlyMemory.Empty, 0L)
              let result = table.Apply(TxnCommand(ImmutableArray.Create compare, ImmutableArray.Empty, ImmutableArray.Empty))
              Expect.isTrue (result :?> TxnResult).Succeeded "a compare"

          Expect.equal (Store.tryGet table.Store "small") (Some "1") "the neighbour"
          Expect.isTrue (table.Store.ReadChainHash 1L).Found "the hash of the revision"
          table.Store.UpdateValueSaveCutoff(newestRevisions 1L)
          delete table all
          Expect.isNull table.Store.Damage "damage before the value is read"
          Expect.throwsT<StorageCorruptionException> (fun () -> Store.content view |> ignore) "reading the value"
          Expect.isNotNull table.Store.Damage "damage afterwards")

      withTable "an old value costs a few kilobytes, however large its transaction was" (fun table ->
          let key number = $"k%04d{number}"

          let write length =
              for first in 0..1 do
                  table.Apply(txn [ for n in first..2..3999 -> TxnOp.Put(bytes (key n), noise (Random n) length, false) ]) |> ignore

          let expectCheap source =
              for number in 0..97..3999 do
                  let values = PreviousValueLookup(fun () -> table.Store)
                  let record = nonNull (values.Find(bytes (key number), 1L + int64 (number % 2), 4L + int64 (number % 2)))
                  Expect.equal (record.Value.ToArray()) ((noise (Random number) 500).ToArray()) $"{key number} from {source}"
                  Expect.isLessThan values.BytesRead 20_000L $"the bytes read for {key number} from {source}"

          write 500
          table.Apply(DummyCommand()) |> ignore
          table.Store.UpdateValueSaveCutoff(newestRevisions 1L)
          write 1
          expectCheap "its put"
          table.Store.CompactChangelog(newestRevisions 2L) |> ignore
          expectCheap "its copy")

      withTable "a slice of a past range ends, although it finds only keys that were created later" (fun table ->
          put table "z" (bytes "1")
          table.Apply(txn [ for number in 1..1000 -> TxnOp.Put(bytes $"k{number}", bytes "1", false) ]) |> ignore
          use past = nonNull (table.Store.OpenViewAt 1L)
          use reader = new EtcdRangeReader(past, EtcdRangeQuery all, 1_000_000L)
          let slices = Seq.initInfinite (fun _ -> reader.Advance 10_000L) |> Seq.findIndex id
          Expect.isGreaterThan slices 40 "slices"
          Expect.equal (reader.TakeResult()).Count 1L "keys")

      withTable "a revision that names many deleted keys is stored in small pieces, and read whole" (fun table ->
          let keys = [ for number in 1..500 -> bytes ($"%05d{number}".PadRight(1000, 'k')) ]
          table.Apply(txn [ for key in keys -> TxnOp.Put(key, bytes "1", false) ]) |> ignore
          let deletes = [ for key in keys -> TxnOp.DeleteRange(KeyRange.Single key, false, false) :> TxnOp ]
          table.Apply(txn (List.insertAt 250 (TxnOp.Put(bytes "k", bytes "2", false) :> TxnOp) deletes)) |> ignore
          let chain = table.Store.Applied.Chain
          put table "k" (bytes "3")
          let record = (List.head (readChanges table.Store 2L ChangeParts.ChangesAndOrigin)).Record
          Expect.isTrue (Changes.ChangeCodec.ContinuesChain((table.Store.ReadChainHash 1L).Chain, 2L, record)) "the record is intact"
          Expect.equal (table.Store.ReadChainHash 2L).Chain chain "the hash"
          let values = PreviousValueLookup(fun () -> table.Store)
          Expect.equal (Bytes.toText (nonNull (values.Find(bytes "k", 2L, 3L))).Value) "2" "the put among the deletes"
          Expect.isLessThan values.BytesRead 100_000L "the bytes read for it")

      withTable "the past of a delete is complete if its history was written in portions" (fun table ->
          let key number = bytes ($"%05d{number}".PadRight(1000, 'k'))
          table.Apply(txn [ for number in 1..3000 -> TxnOp.Put(key number, bytes "1", false) ]) |> ignore
          delete table all
          table.Restart true
          use past = nonNull (table.Store.OpenViewAt 1L)
          Expect.hasLength (Store.content past) 3000 "keys") ]

let private space =
    [ withTable "rewritten values take bounded space, and deleted ones give it back" (fun table ->
          let random = Random 1
          let limits = ChangelogLimits(Nullable(), Nullable(2L <<< 20), Nullable())

          for round in 1..300 do
              // The cold keys keep each blob file alive.
              put table (if round % 10 = 0 then $"cold{round}" else "hot") (noise random 100_000)
              // Otherwise most values would be deleted while they are still in memory.
              if round % 10 = 0 then table.Store.Flush()
              maintain table.Store limits
              Expect.isLessThan (blobBytes table.Store) 13_000_000L $"bytes after {round} puts, of which 3 MB stay and 3 MB are history"

          delete table all
          put table "small" (bytes "1")
          maintain table.Store (newestRevisions 1L)
          Expect.isLessThan (blobBytes table.Store) 1_100_000L "bytes after the delete")

      withTable "on a low disk, deleting a tenth of the values gives their space back" (fun table ->
          for number in 0..149 do
              put table $"k{number % 10}/{number}" (noise (Random number) 100_000)

          table.Store.Flush()
          delete table (KeyRange.WithPrefix(bytes "k0/"))
          put table "small" (bytes "1")
          maintain table.Store (newestRevisions 1L)
          Expect.isGreaterThan (blobBytes table.Store) 15_000_000L "bytes while the disk has space"
          reclaimSpace table.Store true
          Expect.isLessThan (blobBytes table.Store) 14_000_000L "bytes once it is low")

      withTable "a flush after each value leaves few blob files" (fun table ->
          for number in 1..50 do
              put table $"k{number}" (noise (Random number) 20_000)
              table.Store.Flush()
              maintain table.Store ChangelogLimits.Unlimited

          Expect.isLessThanOrEqual (table.Store.Database.ListBlobFiles().Count) 33 "files"
          Expect.hasLength (storedValues table.Store) 50 "values")

      withTable "a purge removes a large value and its key from a file that also has a live value" (fun table ->
          let key, value = Secrets.create "key", Secrets.create "value"
          put table key (bytes (value.PadRight 20_000))
          put table "kept" (bytes ("1".PadRight 20_000))
          table.Store.Flush()
          Expect.equal (Secrets.filesWith value table.Store.Directory).Length 1 "files with the value"
          table.Store.UpdateValueSaveCutoff(newestRevisions 1L)
          delete table (KeyRange.Single(bytes key))
          table.Store.DeleteHistory(3L, CancellationToken.None)
          // RocksDB deletes former files in the background.
          Expect.isTrue (SpinWait.SpinUntil((fun () -> table.Store.TryRewriteFiles CancellationToken.None), 30_000)) "the purge ends"
          Expect.isEmpty ([ key; value ] |> List.collect (fun secret -> Secrets.filesWith secret table.Store.Directory)) "files"
          Expect.equal (Store.tryGet table.Store "kept") (Some("1".PadRight 20_000)) "the other value") ]

let private checks =
    [ withTable "a scrub and the check of a checkpoint find a flipped bit in each part of a blob file" (fun table ->
          put table "k" (noise (Random 1) 20_000)
          table.Store.Flush()
          let path = Array.exactlyOne (blobFiles table.Store)
          let length = int (FileInfo path).Length
          let number = int64 (Path.GetFileNameWithoutExtension path)
          Expect.contains (table.Store.VerifyMetadataAndListSsts()) number "the files of a scrub"
          let scrub () = table.Store.VerifyFile(number, table.Store.Directory + ".scrub")
          Expect.equal (scrub ()) (int64 length) "the intact file"

          for offset in [ 0..3..99 ] @ [ length - 40 .. 3 .. length - 1 ] do
              flipByte path offset
              Expect.throwsT<StorageCorruptionException> (scrub >> ignore) $"a scrub, with byte {offset} changed"
              flipByte path offset

          flipByte path 10_000
          Expect.throwsT<StorageCorruptionException> (fun () -> TableFileVerifier.Verify table.Store.Directory |> ignore) "a full check")

      withTable "damaged addresses of values are reported, and not compacted" (fun table ->
          put table "k" (noise (Random 1) 20_000)
          table.Restart true
          let addresses = table.Store.Database.ListFiles() |> Seq.find (fun file -> file.Family = Rocks.Family.Values)
          flipByte (table.Store.Directory + addresses.Name) 5
          reclaimSpace table.Store false
          Expect.stringContains (string table.Store.Damage) (addresses.Name.TrimStart '/') "the damage"
          Expect.isNull table.Store.BackgroundError "an error that stops the node")

      withTable "a table does not open without one of its blob files" (fun table ->
          put table "k" (noise (Random 1) 20_000)
          table.Store.Flush()
          File.Delete(Array.exactlyOne (blobFiles table.Store))
          Expect.throwsT<StorageCorruptionException> (fun () -> table.Restart false) "opening")

      test "a loaded table keeps only the last large value of a key" {
          use scratch = new TempDirectory()
          use environment = Store.environment StorageOptions.Default
          let record key revision length = ImportedRecord(KeyRecord(bytes key, RecordHeader(1L, revision, 1L), noise (Random 1) length), 0L)

          using (new TableBulkLoader(scratch.PathOf "work", Store.incarnation, environment)) (fun loader ->
              loader.Add [ record "a" 1L 20_000; record "b" 1L 20_000; record "c" 1L 20_000; record "a" 1L 5; record "b" 2L 20_000 ]
              loader.Add [ record "b" 3L 30_000; record "c" 1L 40_000; record "d" 1L 20_000; record "d" 2L 1 ]
              loader.Complete(3L, SiteEpoch(), HistoryBreak(), scratch.PathOf "table"))

          use store = Store.openAt (scratch.PathOf "table") environment
          Expect.equal (storedValues store) (set [ 3L, "b"; 1L, "c" ]) "the stored values"
          let lengths = [ for key in [ "a"; "b"; "c"; "d" ] -> store.Get(ReadOnlySpan(Bytes.ofText key), true).Value.Length ]
          Expect.equal (lengths, store.Applied.FormatVersion) ([ 5; 30_000; 40_000; 1 ], 13) "the lengths and the version"
      } ]

let tests = testList "large values" (SeparateValueModelTests.tests :: reads @ space @ checks)
