/// Tests of a staged table in RocksDB: hidden records, and a changelog with gaps.
module Regatta.Storage.Tests.StagingTests

open System
open System.Collections.Immutable
open Expecto
open Regatta.Core
open Regatta.Core.Apply
open Regatta.Core.Codecs
open Regatta.Storage
open Regatta.Storage.Formats
open Regatta.Storage.Rocks
open Regatta.Storage.Stores

let private staging = StagedRevisionScheme(0, 64L, 0L)

let private release (store: TableStore) (records: (int64 * string) list) =
    let hidden = [ for id, value in records -> HiddenRecord(id, ReadOnlyMemory(Bytes.ofText value)) ].ToImmutableArray()
    let writer = EntryWriter()
    writer.Append(ReleaseCommand(Store.incarnation, store.Revision, staging.NextRevision store.Revision, staging, HiddenRecords = hidden))
    TableStateMachine(store, Guid.Empty).Apply(ReadOnlySpan [| CommittedEntry(store.Applied.Index + 1L, 1L, writer.ToPayload(), null) |])

let private hidden (view: ITableView) = [ for id in 0L .. 2L -> Bytes.toText (view.GetHiddenRecord id) ]

/// Runs `prepare`, and then `check` on the reopened store.
let private acrossRestart name (prepare: TableStore -> unit) (check: TableStore -> unit) =
    testCase name (fun () ->
        use scratch = new TempDirectory()
        use environment = Store.environment (StorageOptions())

        for step in [ prepare; check ] do
            use store = Store.openAt (scratch.PathOf "table") environment
            step store
            store.Flush())

let private revisionsFrom (store: TableStore) first =
    match store.OpenChanges(first, ChangeParts.ChangesAndOrigin).Read 100_000 with
    | :? ChangelogRead.Records as records -> [ for record in records.Items -> record.Revision ]
    | other -> failtest $"from revision {first}: {other}"

let tests =
    testList
        "a staged table"
        [ acrossRestart
              "keeps its hidden records apart from its keys, in views and across a restart"
              (fun store ->
                  release store [ 0L, "first"; 1L, "deleted" ]
                  use earlier = store.OpenView()
                  release store [ 0L, "second"; 1L, ""; 2L, "added" ]
                  Expect.equal (hidden earlier) [ "first"; "deleted"; "" ] "an earlier view")
              (fun store ->
                  use view = store.OpenView()
                  Expect.equal (view.Revision, store.RevisionScheme, hidden view) (128L, staging, [ "second"; ""; "added" ]) "the state"
                  Expect.isEmpty (Store.content view) "keys")

          acrossRestart
              "refuses a damaged hidden record"
              (fun store ->
                  use batch = store.NewBatch()
                  (batch :?> TableBatch).PutRaw(Family.Meta, ReadOnlySpan(MetaRecord.HiddenKey 1L), ReadOnlySpan "no valid checksum"B)
                  let next = AppliedState(1L, 1L, 0L, Store.incarnation, ChainHash())
                  store.Write(batch, &next))
              (fun store ->
                  use view = store.OpenView()
                  Expect.stringContains (Failing.message<StorageCorruptionException, _>(fun () -> hidden view)) "hidden record" "the error")

          acrossRestart
              "has a changelog that can be read from any revision in a gap"
              (fun store -> List.iter (release store) [ []; []; [] ])
              (fun store ->
                  for first in 1L .. 192L do
                      Expect.equal (revisionsFrom store first) (List.filter ((<=) first) [ 64L; 128L; 192L ]) $"from {first}") ]
