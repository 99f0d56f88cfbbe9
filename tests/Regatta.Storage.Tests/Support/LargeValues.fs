/// Commands and probes for tests of values that are stored apart from their keys.
module Regatta.Storage.Tests.LargeValues

open System
open System.Buffers.Binary
open System.Collections.Immutable
open System.IO
open Regatta.Core
open Regatta.Storage.Rocks
open Regatta.Storage.Stores
open Regatta.Testing

let bytes (text: string) = ReadOnlyMemory(Bytes.ofText text)

let noise (random: Random) length =
    let value = Array.zeroCreate<byte> length
    random.NextBytes value
    ReadOnlyMemory value

let txn (operations: TxnOp seq) = TxnCommand(ImmutableArray.Empty, operations.ToImmutableArray(), ImmutableArray.Empty)

let newestRevisions count = ChangelogLimits(Nullable count, Nullable(), Nullable())

let blobFiles (store: TableStore) = Directory.GetFiles(store.Directory, "*.blob") |> Array.sort

/// The mod revision and the key of each value in the values family.
let storedValues (store: TableStore) =
    if not store.Database.HasValuesFamily then
        Set.empty
    else
        use records = new FamilyIterator(store.Database, Family.Values, 0n, ReadOnlySpan.Empty, ReadOnlySpan.Empty, false)

        set
            [ while records.MoveNext() do
                  BinaryPrimitives.ReadInt64BigEndian records.Key, Text.Encoding.UTF8.GetString(records.Key.Slice 8) ]

let reclaimSpace (store: TableStore) (isDiskLow: bool) =
    while store.ReclaimValueSpace((fun () -> true), (fun () -> Int64.MaxValue), isDiskLow) do
        ()

/// One round of a node's maintenance.
let maintain (store: TableStore) (limits: ChangelogLimits) =
    store.UpdateValueSaveCutoff limits
    store.CompactChangelog limits |> ignore
    reclaimSpace store false

let readChanges (store: TableStore) from parts =
    let reader = store.OpenChanges(from, parts)

    Seq.initInfinite (fun _ -> reader.Read 20_000)
    |> Seq.takeWhile (fun read -> not (read :? ChangelogRead.CaughtUp))
    |> Seq.collect (fun read -> (read :?> ChangelogRead.Records).Items)
    |> List.ofSeq
