module Regatta.Storage.Tests.TableStoreTests

open System
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Core
open Regatta.Storage
open Regatta.Storage.Stores
open Regatta.Storage.Tests
open Regatta.Testing

let private withStore body =
    use scratch = new TempDirectory()
    use environment = Store.environment StorageOptions.Default
    let directory = scratch.PathOf "table"
    body directory environment

let private test name body = testCase name (fun () -> withStore body)

let tests =
    testList
        "table store"
        [ test "written records are read with their revisions" (fun directory environment ->
              use store = Store.openAt directory environment
              Store.put store "a" "1"
              Store.apply store [ [ Store.Put("b", "2"B); Store.Put("a", "3"B) ] ]
              let read = store.Get("a"B.AsSpan(), true)
              Expect.equal (read.Revision, read.Found, read.Header) (2L, true, RecordHeader(1L, 2L, 2L)) "header"
              Expect.equal (Bytes.toText read.Value) "3" "value"
              let absent = store.Get("c"B.AsSpan(), true)
              Expect.equal (absent.Revision, absent.Found) (2L, false) "absent"
              let headerOnly = store.Get("b"B.AsSpan(), false)
              Expect.equal (headerOnly.Found, headerOnly.Value.Length) (true, 0) "no value asked for")

          test "a cached read is not used after a write, or for another store at the same revision" (fun directory environment ->
              use store = Store.openAt directory environment
              use other = Store.openAt (directory + "-other") environment
              let readOften store = List.distinct [ for _ in 1..100 -> Store.tryGet store "a" ]
              Expect.equal (readOften store) [ None ] "missing"
              Store.put store "a" "1"
              Store.put other "a" "other"
              Expect.equal (readOften store) [ Some "1" ] "written"
              let first = store.Get("a"B.AsSpan(), true)
              Expect.equal (store.Get("a"B.AsSpan(), true)) first "the same memory, so it was cached"
              Expect.equal (readOften other) [ Some "other" ] "the other store")

          test "closing without a flush loses only unflushed writes" (fun directory environment ->
              using (Store.openAt directory environment) (fun store ->
                  Store.put store "flushed" "1"
                  store.Flush()
                  Store.put store "lost" "2")

              use store = Store.openAt directory environment
              Expect.equal (Store.tryGet store "flushed", Store.tryGet store "lost") (Some "1", None) "content"
              Expect.equal (store.Applied.Index, store.Revision) (1L, 1L) "applied"
              Expect.equal store.Flushed store.Applied "flushed"
              Expect.equal store.OldestRevision 1L "changelog")

          test "the flushed state is what is on disk, not what is written" (fun directory environment ->
              use store = Store.openAt directory environment
              Expect.equal store.Flushed.Index 0L "new"
              Store.put store "a" "1"
              Expect.equal store.Flushed.Index 0L "written"
              store.Flush()
              Expect.equal store.Flushed store.Applied "flushed"
              Store.put store "a" "2"
              Expect.equal store.Flushed.Index 1L "written again")

          testCase "data, changelog and applied state reach the disk together at every flush by RocksDB" (fun () ->
              use scratch = new TempDirectory()
              use environment = Store.environment (StorageOptions(TableWriteBufferBytes = (64L <<< 10)))
              use store = Store.openAt (scratch.PathOf "table") environment
              let key revision = $"key/%06d{revision}"
              let mutable onDisk = Set.empty

              for kill in 1 .. Scale.pick 25 400 do
                  for _ in 1..40 do
                      let first = store.Revision
                      Store.apply store [ for added in 1L .. 5L -> [ Store.Put(key (first + added), Array.zeroCreate 100) ] ]

                  let copy = scratch.PathOf $"killed-{kill}"
                  CrashImage.copy store.Directory copy
                  use left = Store.openAt copy environment
                  let found = Store.content left.LatestView |> List.map (fun (key, _, _) -> key)
                  Expect.equal found [ for revision in 1L .. left.Revision -> key revision ] $"keys at revision {left.Revision}"
                  Expect.equal left.Applied.Index (left.Revision / 5L) "whole steps"
                  onDisk <- onDisk.Add left.Revision

              Expect.isGreaterThan onDisk.Count 5 "RocksDB has flushed by itself again and again")

          test "a view has one revision" (fun directory environment ->
              use store = Store.openAt directory environment
              Store.put store "a" "1"
              use view = store.OpenView()
              Store.apply store [ [ Store.Put("a", "2"B); Store.Put("b", "2"B) ] ]
              Expect.equal (view.Revision, Store.content view |> List.map (fun (k, _, v) -> k, v)) (1L, [ "a", "1" ]) "view"
              Expect.equal (Store.content store.LatestView |> List.map (fun (k, _, v) -> k, v)) [ "a", "2"; "b", "2" ] "latest")

          test "a view can be read after its store was closed and its directory deleted" (fun directory environment ->
              Needs.unix "deleting a directory with open files"
              let store = Store.openAt directory environment
              Store.put store "a" "1"
              store.Flush()
              let view = store.OpenView()
              let cursor = view.Scan(KeyRange.From(ReadOnlyMemory.Empty))
              store.Dispose()
              TableStore.Drop directory
              Expect.isFalse store.IsClosed "open for those who read"
              Expect.isFalse (Directory.Exists directory) "gone"
              Expect.isTrue (cursor.MoveNext()) "the cursor goes on"
              Expect.equal (Store.content view |> List.map (fun (k, _, v) -> k, v)) [ "a", "1" ] "the view goes on"
              view.Dispose()
              Expect.isFalse (cursor.MoveNext()) "a cursor keeps even a disposed view's snapshot"
              cursor.Dispose()
              Expect.isTrue store.IsClosed "nobody reads any more")

          test "a disposed store opens no new views, also while others are being read" (fun directory environment ->
              let store = Store.openAt directory environment
              Store.put store "a" "1"
              let changes = store.OpenChanges(1L, ChangeParts.ChangesAndOrigin)
              let view = store.OpenView()
              store.Dispose()

              let refuses subject =
                  let refused what (call: unit -> unit) = Expect.throwsT<TableClosedException> call $"%s{what}, %s{subject}"
                  refused "no view" (fun () -> store.OpenView() |> ignore)
                  refused "no read" (fun () -> store.Get("a"B.AsSpan(), true) |> ignore)
                  refused "no batch" (fun () -> store.NewBatch() |> ignore)
                  refused "no changes" (fun () -> changes.Read 1000 |> ignore)

              refuses "while a view is open"
              view.Dispose()
              refuses "when it is closed")

          test "a checkpoint can be opened as a separate table" (fun directory environment ->
              use store = Store.openAt directory environment
              Store.put store "a" "1"
              store.Checkpoint(directory + "-copy")
              Store.put store "a" "2"
              use copy = Store.openAt (directory + "-copy") environment
              Expect.equal (Store.tryGet copy "a", copy.Revision) (Some "1", 1L) "copy"
              Store.put copy "a" "3"
              Expect.equal (Store.tryGet store "a", Store.tryGet copy "a") (Some "2", Some "3") "both live on")

          test "a checkpoint created during writes has the reported state" (fun directory environment ->
              use store = Store.openAt directory environment
              use cancellation = new CancellationTokenSource()

              let writing =
                  Task.Run(fun () ->
                      while not cancellation.IsCancellationRequested do
                          Store.put store "a" (string store.Revision))

              for number in 1..10 do
                  let copy = $"{directory}-copy-{number}"
                  store.Checkpoint copy
                  use opened = Store.openAt copy environment
                  Expect.equal opened.Applied (TableStore.ReadFlushed copy) "the state in the files, and the one that is written down"

              cancellation.Cancel()
              writing.GetAwaiter().GetResult())

          test "disk space of deleted keys is released on request" (fun directory environment ->
              use store = Store.openAt directory environment
              let draw = Random 1
              let keys = [ for number in 1..400 -> $"key {number}" ]

              for some in List.chunkBySize 20 keys do
                  let value () =
                      let bytes = Array.zeroCreate<byte> 50_000
                      draw.NextBytes bytes
                      bytes

                  Store.apply store [ [ for key in some -> Store.Put(key, value ()) ] ]

              store.Flush()
              Store.compact store
              Store.apply store [ [ for key in keys -> Store.Delete key ] ]
              store.Flush()
              let held = store.DiskBytes
              Expect.isGreaterThan held 15_000_000L "a deletion alone frees nothing"
              store.ReleaseSpace ChangelogLimits.Unlimited
              SpinWait.SpinUntil((fun () -> store.DiskBytes < held / 10L), TimeSpan.FromSeconds 60.) |> ignore
              Expect.isLessThan store.DiskBytes (held / 10L) "files of deleted keys are compacted")

          test "another incarnation is refused" (fun directory environment ->
              (Store.openAt directory environment).Dispose()

              Expect.throwsT<StorageRefusedException>
                  (fun () -> TableStore.Open(directory, Incarnation(Guid.NewGuid(), 7L), environment) |> ignore)
                  "refused") ]
