/// Earlier states of a table whose changelog is compacted.
module Regatta.Storage.Tests.PastTests

open System
open System.Collections.Generic
open System.Collections.Immutable
open Expecto
open Regatta.Core
open Regatta.Core.Apply
open Regatta.Core.Codecs
open Regatta.Core.Queries
open Regatta.Storage
open Regatta.Storage.Stores
open Regatta.Testing

let private keys = [| for letter in 'a' .. 'l' -> Bytes.ofText (string letter) |]

let private content (store: TableStore) =
    use view = store.OpenView()
    Map [ for key, header, value in Store.content view -> key, (header, value) ]

/// The table at an earlier revision; None: the changelog has lost it.
let private contentAt (store: TableStore) revision =
    try
        let past = PastRecords(store, revision, store.Revision)

        while past.Advance 500 do
            ()

        (content store, past.Records)
        ||> Seq.fold (fun found (KeyValue(key, record: KeyRecord | null)) ->
            match record with
            | null -> Map.remove (Bytes.toText key) found
            | record -> Map.add (Bytes.toText key) (record.Header, Bytes.toText record.Value) found)
        |> Some
    with :? RevisionCompactedException ->
        None

let private command (draw: Random) number : TableCommand =
    let key () = ReadOnlyMemory keys[draw.Next keys.Length]

    match draw.Next 12 with
    | 0 -> DeleteRangeCommand(KeyRange.Single(key ()), false, false)
    | 1 -> DeleteRangeCommand(KeyRange.Interval(key (), key ()), false, false)
    | 2 ->
        let put value = TxnOp.Put(key (), ReadOnlyMemory(Bytes.ofText $"{number} {value}"), false) :> TxnOp
        TxnCommand(ImmutableArray.Empty, ImmutableArray.Create(put 1, put 2, put 3), ImmutableArray.Empty)
    // Most keys are written seldom, so that the changelog forgets who wrote them.
    | _ -> PutCommand(ReadOnlyMemory keys[draw.Next 2], ReadOnlyMemory(Bytes.ofText $"{number}"), false)

let tests =
    testList
        "the past"
        [ testCase "half of the changelog's revisions can always be restored, and the others exactly or not at all" (fun () ->
              use scratch = new Scratch()
              use environment = Store.environment StorageOptions.Default
              use store = TableStore.Open(scratch.Path "table", Store.incarnation, environment)
              let machine = TableMachine(store, Guid.Empty)
              let draw = Random Seed.current
              let limits = ChangelogLimits(60L, Nullable(), Nullable())
              store.PlanCompaction limits
              let states = Dictionary<int64, _>()
              states[0L] <- content store
              let mutable lost = 0
              let mutable older = 0

              for number in 1L .. int64 (Scale.pick 1_500 15_000) do
                  let writer = EntryWriter()
                  writer.Append(command draw number)
                  machine.Apply(ReadOnlySpan [| CommittedEntry(number, 1L, writer.ToPayload(), null) |])
                  states[store.Revision] <- content store
                  store.PlanCompaction limits
                  store.CompactChangelog limits |> ignore
                  let back = int64 (draw.Next 80)
                  let revision = max 0L (store.Revision - back)

                  match contentAt store revision with
                  | Some found ->
                      Expect.equal found states[revision] $"revision {revision}, seen from {number} (seed {Seed.current})"
                      if back > 30L then older <- older + 1
                  | None ->
                      Expect.isGreaterThan back 29L $"revision {revision} is not to be lost at {number} (seed {Seed.current})"
                      lost <- lost + 1

              Expect.isGreaterThan (min lost older) 10 "revisions that were lost, and older ones that were not") ]
