/// A table with separate values and pieces answers as one of storage version 12 does, and keeps exactly the values that it needs.
module Regatta.Storage.Tests.SeparateValueModelTests

open System
open System.Collections.Generic
open Expecto
open Regatta.Core
open Regatta.Core.Changes
open Regatta.Core.Queries
open Regatta.Storage
open Regatta.Storage.Rocks
open Regatta.Storage.Stores
open Regatta.Storage.Tests
open Regatta.Storage.Tests.KeyHistoryTests
open Regatta.Storage.Tests.LargeValues
open Regatta.Testing

let private threshold = 2000

let private operation (random: Random) : TxnOp =
    let key () = bytes $"k%02d{random.Next 40}"

    match random.Next 40 with
    | 0 -> TxnOp.DeleteRange(KeyRange.Interval(key (), key ()), false, true)
    | 1
    | 2
    | 3 -> TxnOp.DeleteRange(KeyRange.Single(key ()), false, true)
    | _ ->
        let length = [| 0; 5; 900; threshold - 1; threshold - 1; threshold; 20_000 |][random.Next 7]
        TxnOp.Put(key (), noise random length, false)

/// Long transactions fill several pieces, and often write a key twice.
let private command (random: Random) = txn [ for _ in 1 .. [| 1; 1; 2; 40 |][random.Next 4] -> operation random ]

let private describe (record: KeyRecord) = Bytes.toText record.Key, record.Header, record.Value.ToArray()

let private content (view: ITableView) =
    use cursor = view.Scan(KeyRange.From ReadOnlyMemory.Empty)

    [ while cursor.MoveNext() do
          Text.Encoding.UTF8.GetString cursor.Key, cursor.Header, cursor.Value.ToArray() ]

/// The changes, and the copies of replaced values. The two tables divide the latter into other parts.
let private changelog (store: TableStore) =
    let changes = readChanges store store.OldestRevision ChangeParts.WithRemovedKeys

    [ for part in changes -> part.Revision, part.Record.ToArray() ],
    [ for part in readChanges store store.OldestRevision ChangeParts.All do
          for copy in ChangeCodec.ReadPreviousValues part.Record -> part.Revision, describe copy ]

/// The large values that the keys have, and those that a revision of the changelog ended with or has a copy of.
let private neededValues (inline': TableStore) (contents: Dictionary<int64, (string * RecordHeader * byte array) list>) =
    let written =
        [ for revision in inline'.OldestRevision .. inline'.Revision do
              yield! contents[revision] |> List.filter (fun (_, header, _) -> header.ModRevision = revision) ]

    let copies = snd (changelog inline') |> List.map snd

    set
        [ for key, header, value in contents[inline'.Revision] @ written @ copies do
              if value.Length >= threshold then header.ModRevision, key ]

let private expectSamePast (table: TableStore) (inline': TableStore) (contents: Dictionary<int64, _>) =
    let lookup, reference = PreviousValueLookup(fun () -> table), PreviousValueLookup(fun () -> inline')

    for revision in max 2L table.OldestRevision .. table.Revision do
        for key, (header: RecordHeader), _ in List.except contents[revision] contents[revision - 1L] do
            let find (values: PreviousValueLookup) = values.Find(bytes key, header.ModRevision, revision) |> Option.ofObj
            Expect.isTrue (Option.map describe (find lookup) = Option.map describe (find reference)) $"{key} before revision {revision}"

        match table.OpenViewAt revision with
        | null -> Expect.isLessThan revision table.SaveValuesBeforeRevision "a revision that cannot be read"
        | past -> using past (fun past -> Expect.isTrue (content past = contents[revision]) $"the content at revision {revision}")

let private check (random: Random) =
    use scratch = new TempDirectory()
    let options = StorageOptions(MinSeparateValueBytes = threshold)
    use environment = Store.environment options
    use oldEnvironment = new StorageEnvironment(options, TimeProvider.System, GetWriteVersion = Func<int>(fun () -> 12))
    use table = new RestartingTable(scratch.PathOf "table", environment)
    use inline' = new RestartingTable(scratch.PathOf "inline", oldEnvironment)
    let contents = Dictionary()

    for step in 1..60 do
        let next = command random

        for each in [ table; inline' ] do
            each.Apply next |> ignore
            maintain each.Store (newestRevisions 8L)

            if step % 25 = 0 then
                each.Restart true
                each.Store.UpdateValueSaveCutoff(newestRevisions 8L)

        contents[table.Store.Revision] <- using (inline'.Store.OpenView()) content
        Expect.equal (storedValues table.Store) (neededValues inline'.Store contents) $"the stored values after step {step}"

        if step % 6 = 0 then
            Expect.isTrue (changelog table.Store = changelog inline'.Store) $"the changelog after step {step}"
            expectSamePast table.Store inline'.Store contents

    Expect.equal (table.Store.Flushed.FormatVersion, inline'.Store.Flushed.FormatVersion) (13, 12) "the storage versions"
    Expect.isFalse inline'.Store.Database.HasValuesFamily "a table of version 12 has a values family"

let tests =
    testCase "a table with separate values answers as one without, and stores exactly the values that it needs" (fun () ->
        for round in 1 .. Scale.pick 2 200 do
            check (Random(Seed.current + round)))
