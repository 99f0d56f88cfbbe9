/// A purge removes the bytes of a table's history from its files.
module Regatta.Storage.Tests.PurgeTests

open System
open System.Threading
open Expecto
open Regatta.Core
open Regatta.Storage
open Regatta.Storage.Stores
open Regatta.Storage.Tests.KeyHistoryTests
open Regatta.Testing

let private key, value = Secrets.create "key", Secrets.create "value"
let private bytes (text: string) = ReadOnlyMemory(Bytes.ofText text)
let private put (table: RestartingTable) key value = table.Apply(PutCommand(bytes key, bytes value, false)) |> ignore
let private delete (table: RestartingTable) = table.Apply(DeleteRangeCommand(KeyRange.Single(bytes key), false, false)) |> ignore
let private findSecrets (store: TableStore) = [ key; value ] |> List.collect (fun secret -> Secrets.filesWith secret store.Directory)

let private tryPurge (store: TableStore) through =
    store.DeleteHistory(through, CancellationToken.None)
    store.TryRewriteFiles CancellationToken.None

/// RocksDB deletes former files in the background.
let private purge (store: TableStore) through =
    Expect.isTrue (SpinWait.SpinUntil((fun () -> tryPurge store through), TimeSpan.FromSeconds 30.)) "the purge ends"
    Expect.isEmpty (findSecrets store) "files with the secret"

/// The table is at revision 2, and has the secret in a file of the last level.
let private withSecret name (body: RestartingTable -> unit) =
    test name {
        use scratch = new TempDirectory()
        use environment = Store.environment StorageOptions.Default
        use table = new RestartingTable(scratch.PathOf "table", environment)
        put table key value
        put table "kept" "1"
        Store.compact table.Store
        Expect.isGreaterThan (Secrets.filesWith value table.Store.Directory).Length 1 "data and changelog have the secret"
        body table
    }

let tests =
    testList
        "purge"
        [ withSecret "a purge removes a deleted key, its value and the saved copy, and keeps later history" (fun table ->
              table.Store.UpdateValueSaveCutoff(ChangelogLimits(1L, Nullable(), Nullable()))
              delete table
              put table "later" "2"
              purge table.Store 3L

              table.Store.RecordSkippedBatch(
                  7L,
                  ReplicatedBatch(table.Store.Applied.Incarnation, 0L, Collections.Immutable.ImmutableArray.Empty)
              )

              Expect.isFalse (table.Store.TryMarkPurged(3L, 6L)) "marked while the log has a duplicate"
              Expect.isTrue (table.Store.TryMarkPurged(3L, 7L)) "marked"
              table.Restart false
              Expect.equal (table.Store.PurgedThrough, table.Store.OldestRevision) (Nullable 3L, 4L) "after a restart"
              Expect.equal (Store.tryGet table.Store "kept") (Some "1") "a current value"
              Expect.isNull (table.Store.OpenViewAt 2L) "a view of a purged revision")

          withSecret "a flipped bit in the record of a purge does not claim a later revision" (fun table ->
              delete table
              purge table.Store 3L
              Expect.isTrue (table.Store.TryMarkPurged(3L, 7L)) "marked"
              let path = IO.Path.Combine(table.Store.Directory, "PURGED")
              let content = IO.File.ReadAllBytes path
              IO.File.WriteAllBytes(path, content |> Array.updateAt (content.Length - 1) '7'B)
              table.Restart false
              Expect.isFalse table.Store.PurgedThrough.HasValue "marked after the damage")

          withSecret "a purge waits for a view from before the deletion, and rewrites the last level" (fun table ->
              let view = table.Store.OpenView()
              delete table
              Expect.isFalse (tryPurge table.Store 3L) "done while the view is open"
              Store.compact table.Store
              view.Dispose()
              purge table.Store 3L
              use current = nonNull (table.Store.OpenViewAt 3L)
              Expect.hasLength (Store.content current) 1 "keys at the current revision")

          withSecret "a purge waits for a cursor that holds former files" (fun table ->
              delete table
              table.Store.DeleteHistory(3L, CancellationToken.None)

              using (table.Store.OpenView()) (fun view ->
                  use cursor = view.Scan(KeyRange.From ReadOnlyMemory.Empty)
                  Expect.isTrue (cursor.MoveNext()) "the cursor reads"
                  Expect.isFalse (tryPurge table.Store 3L) "done while the cursor is open")

              purge table.Store 3L)

          withSecret "a purge that was cancelled and crashed has no mark, and can be repeated" (fun table ->
              delete table
              table.Store.DeleteHistory(3L, CancellationToken.None)
              Expect.throwsT<OperationCanceledException> (fun () -> table.Store.TryRewriteFiles(CancellationToken true) |> ignore) ""
              table.Restart false
              Expect.isFalse table.Store.PurgedThrough.HasValue "marked"
              Expect.isNonEmpty (findSecrets table.Store) "files with the secret"
              purge table.Store 3L) ]
