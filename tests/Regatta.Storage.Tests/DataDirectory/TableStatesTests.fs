/// Tests of the states of one table on disk.
module Regatta.Storage.Tests.TableStatesTests

open System
open System.IO
open Expecto
open Regatta.Core
open Regatta.Storage
open Regatta.Storage.DataDirectory
open Regatta.Storage.Files
open Regatta.Storage.Stores
open Regatta.Storage.Tests

/// Hashes of staged snapshots.
let private a1, private b2 = UInt128.MaxValue, UInt128.MaxValue - UInt128.One

/// A group's directory in a scratch directory, and states to add.
type private Group(scratch: TempDirectory) =
    let environment = Store.environment StorageOptions.Default
    member _.Root = scratch.PathOf "tables/7"
    member group.States = TableCopyStore group.Root
    member _.Environment = environment

    /// A closed table at this revision, and this index as revisions come one by one.
    member _.CreateTable(path: string, revision: int) =
        use store = Store.openAt path environment

        for number in 1..revision do
            Store.put store $"k{number}" $"at {revision}"

        store.Flush()

    member private group.CreateTempTable(revision: int) =
        let path = scratch.PathOf $"made-{Guid.NewGuid():N}"
        group.CreateTable(path, revision)
        path

    member group.Add revision = group.States.Add(group.CreateTempTable revision)
    member group.Stage(hash: UInt128, revision) = group.States.StageSnapshot(hash, group.CreateTempTable revision)

    /// Names of the directories that nobody needs.
    member group.Obsolete(current: UInt128, revision: int64) =
        group.States.ListObsolete(current, fun staged -> staged.Revision > revision)
        |> Seq.map (fun path -> string (Path.GetFileName path))
        |> Seq.sort
        |> List.ofSeq

    interface IDisposable with
        member _.Dispose() = environment.Dispose()

let private test name body =
    testCase name (fun () ->
        use scratch = new TempDirectory()
        use group = new Group(scratch)
        body scratch group)

let private revisionIn (group: Group) path =
    use store = Store.openAt path group.Environment
    store.Applied.Revision

let private damage (path: string) = File.WriteAllBytes(Path.Combine(path, "FLUSHED"), [| 1uy; 2uy |])
let private named (name: UInt128) = name.ToString "x"

let private adding =
    [ test "a state gets a free name, also beside staged snapshots" (fun _ group ->
          group.CreateTable(group.States.PathOf TableCopyStore.InitialCopyId, 1)
          group.Stage(a1, 2)
          let first = group.Add 3
          let two = group.Add 4
          Expect.equal (first, two) (UInt128.One, UInt128.One + UInt128.One) "numbers"
          Directory.Delete(group.States.PathOf TableCopyStore.InitialCopyId, true)
          Expect.equal (group.Add 5) (two + UInt128.One) "no name of an existing one"
          Expect.equal (revisionIn group (group.States.PathOf two)) 4L "content")

      test "a staged snapshot has the name of its content" (fun _ group ->
          Expect.isFalse (group.States.Contains a1) "not yet"
          group.Stage(a1, 3)
          Expect.isTrue (group.States.Contains a1) "held"
          Expect.sequenceEqual group.States.CopyIds [ a1 ] "all"
          Expect.isTrue (TableCopyStore.IsContentHash a1) "a hash"
          Expect.isFalse (TableCopyStore.IsContentHash(group.Add 3)) "a number")

      test "an existing staged snapshot is not replaced: it may be open, or acknowledged as staged" (fun _ group ->
          group.Stage(a1, 3)
          let path = group.States.PathOf a1
          File.WriteAllText(Path.Combine(path, "mark"), "")
          group.Stage(a1, 3)
          Expect.isTrue (File.Exists(Path.Combine(path, "mark"))) "the very one")

      test "a damaged snapshot is replaced by an intact one" (fun _ group ->
          group.Stage(a1, 3)
          damage (group.States.PathOf a1)
          group.Stage(a1, 3)
          Expect.equal (revisionIn group (group.States.PathOf a1)) 3L "whole") ]

let private obsolete =
    [ test "states other than the table's are obsolete, except newer staged snapshots" (fun _ group ->
          group.CreateTable(group.States.PathOf TableCopyStore.InitialCopyId, 1)
          group.Stage(a1, 5)
          group.Stage(b2, 6)
          let added = group.Add 9
          Expect.equal (group.Obsolete(TableCopyStore.InitialCopyId, 5L)) [ named added; named a1 ] "a newer one is promised"
          Expect.equal (group.Obsolete(a1, 5L)) [ "0"; named added ] "the table's is none, whatever it is"
          Expect.equal (group.Obsolete(added, 9L)) [ "0"; named b2; named a1 ] "all others")

      test "a damaged snapshot is obsolete unless it is the table's state" (fun _ group ->
          group.Stage(a1, 9)
          group.Stage(b2, 9)

          for name in [ a1; b2 ] do
              damage (group.States.PathOf name)

          Expect.equal (group.Obsolete(b2, 5L)) [ named a1 ] "one")

      test "half-deleted states of a crash have no name, and are deleted by the next look" (fun _ group ->
          group.Stage(a1, 3)
          Directory.Move(group.States.PathOf a1, group.States.PathOf a1 + ".dropped")
          Expect.isFalse (group.States.Contains a1) "not held"
          Expect.isEmpty group.States.CopyIds "nor listed"
          Expect.isEmpty (group.Obsolete(TableCopyStore.InitialCopyId, 0L)) "nor obsolete"
          Expect.isEmpty (Directory.GetFileSystemEntries group.Root) "gone") ]

let private cancellation =
    [ test "dropping the table deletes all states, damaged or not" (fun scratch group ->
          group.CreateTable(group.States.PathOf TableCopyStore.InitialCopyId, 1)
          group.Stage(a1, 3)
          damage (group.States.PathOf a1)

          for _ in 1..2 do
              group.States.Drop()
              Expect.isEmpty (Directory.GetFileSystemEntries(scratch.PathOf "tables")) "nothing is left")

      test "a drop that a crash interrupted is completed at the next start" (fun scratch _ ->
          let half =
              using (NodeDirectory.Open(scratch.PathOf "node", NodeRole.Leader, 1L, Nullable())) (fun directory ->
                  let half = Path.Combine(directory.TablesPath, "7.dropped")
                  Directory.CreateDirectory(Path.Combine(half, "1")) |> ignore
                  half)

          use _ = NodeDirectory.Open(scratch.PathOf "node", NodeRole.Leader, 1L, Nullable())
          Expect.isFalse (Directory.Exists half) "gone")

      test "all states move together" (fun scratch group ->
          let target = scratch.PathOf "elsewhere"
          group.States.MoveTo target
          Expect.isFalse (Directory.Exists target) "there were none"
          group.CreateTable(group.States.PathOf TableCopyStore.InitialCopyId, 1)
          let added = group.Add 4
          group.States.MoveTo target
          Expect.isEmpty group.States.CopyIds "moved"
          Expect.sequenceEqual (Seq.sort (TableCopyStore target).CopyIds) [ TableCopyStore.InitialCopyId; added ] "there") ]

let private rebasing =
    [ test "a snapshot gets its index in another log, once or twice, and is otherwise unchanged" (fun scratch group ->
          let path = scratch.PathOf "state"
          group.CreateTable(path, 5)
          let before = TableStore.ReadFlushed path

          // Far below its index in its own log: that must not count as lost data.
          for _ in 1..2 do
              TableStore.SetAppliedIndexAndTerm(path, 2L, 1L, group.Environment)
              use store = Store.openAt path group.Environment
              Expect.equal store.Applied (AppliedState(2L, 1L, before.Revision, before.Incarnation, before.Chain)) "place and state"
              Expect.equal (store.Flushed, TableStore.ReadFlushed path) (store.Applied, store.Applied) "on disk"
              Expect.equal (Store.tryGet store "k5") (Some "at 5") "content"
              Expect.isTrue (store.ReadChainHash 5L).Found "history"

          use store = Store.openAt path group.Environment
          Store.put store "next" "x"
          Expect.equal (store.Applied.Index, store.Applied.Revision) (3L, 6L) "and goes on")

      test "an interrupted change of the index is repeated" (fun scratch group ->
          let path = scratch.PathOf "state"
          group.CreateTable(path, 5)
          let flushed = File.ReadAllBytes(Path.Combine(path, "FLUSHED"))
          TableStore.SetAppliedIndexAndTerm(path, 2L, 1L, group.Environment)
          File.WriteAllBytes(Path.Combine(path, "FLUSHED"), flushed)
          TableStore.SetAppliedIndexAndTerm(path, 2L, 1L, group.Environment)
          use store = Store.openAt path group.Environment
          Expect.equal (store.Applied.Index, store.Applied.Revision) (2L, 5L) "in place")

      test "hard-linked files are not changed" (fun scratch group ->
          let path, shared = scratch.PathOf "state", scratch.PathOf "shared"
          group.CreateTable(path, 5)
          DurableFile.LinkFiles(path, shared)
          let read () = [ for file in Directory.GetFiles shared |> Array.sort -> file, File.ReadAllBytes file ]
          let before = read ()
          TableStore.SetAppliedIndexAndTerm(path, 2L, 1L, group.Environment)

          using (Store.openAt path group.Environment) (fun store ->
              Store.put store "next" "x"
              store.Flush())

          Expect.equal (read ()) before "byte for byte") ]

let private closing =
    [ test "a store is closed after its last reader" (fun scratch group ->
          let store = Store.openAt (scratch.PathOf "state") group.Environment
          let view = store.OpenView()
          store.Dispose()
          Expect.isFalse store.IsClosed "a view is open"
          view.Dispose()
          Expect.isTrue store.IsClosed "closed")

      test "readers of a store are cancelled, and its directory can be opened after that" (fun scratch group ->
          let path = scratch.PathOf "state"
          let store = Store.openAt path group.Environment
          Store.put store "a" "1"
          Store.put store "b" "2"
          store.Flush()
          let view = store.OpenView()
          let cursor = view.Scan(KeyRange.From System.ReadOnlyMemory.Empty)
          Expect.isTrue (cursor.MoveNext()) "a record"
          Expect.isFalse view.Closing.IsCancellationRequested "nobody has asked"
          store.CancelViews()
          store.Dispose()
          Expect.isTrue view.Closing.IsCancellationRequested "asked"
          Expect.throwsT<TableClosedException> (fun () -> cursor.MoveNext() |> ignore) "no further record"
          Expect.isFalse store.Closed.IsCompleted "it is open"
          Expect.throwsT<StorageRefusedException> (fun () -> (Store.openAt path group.Environment).Dispose()) "and cannot be opened"
          cursor.Dispose()
          view.Dispose()
          Expect.isTrue store.Closed.IsCompleted "closed"
          use again = Store.openAt path group.Environment
          Expect.equal again.Revision 2L "all is there") ]

let tests = testList "states of a table" (adding @ obsolete @ cancellation @ rebasing @ closing)
