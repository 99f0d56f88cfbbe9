/// Every stored format, byte for byte. A change here breaks compatibility: see CONTRIBUTING.md.
module Regatta.Storage.Tests.GoldenTests

open System
open System.Collections.Generic
open System.Collections.Immutable
open System.IO
open System.Text
open Expecto
open Regatta.Core
open Regatta.Storage
open Regatta.Storage.DataDirectory
open Regatta.Storage.Formats
open Regatta.Storage.Tests

/// The golden files are next to this source.
let private file name = Path.Combine(__SOURCE_DIRECTORY__, "..", "golden", name)

let private hex (bytes: byte array) =
    bytes |> Array.chunkBySize 16 |> Array.map Convert.ToHexStringLower |> String.concat "\n" |> fun text -> text + "\n"

let private expectGolden name (actual: string) =
    let expected = Regatta.Testing.Baseline.golden (file name) (Encoding.UTF8.GetBytes actual)
    Expect.equal actual (Encoding.UTF8.GetString expected) name

let private golden name bytes = expectGolden (name + ".hex") (hex bytes)
let private readGolden name = File.ReadAllLines(file (name + ".hex")) |> String.concat "" |> Convert.FromHexString
let private key = "package/zlib1g"B
let private header = RecordHeader(0x0102030405060708L, 0x1112131415161718L, 0x2122232425262728L)
let private value = "the value"B

let private state =
    AppliedState(0x3132333435363738L, 0x4142434445464748L, 0x5152535455565758L, Store.incarnation, ChainHash(UInt128(0x61UL, 0x62UL)))

let private epoch = SiteEpoch(7L, Guid "11111111-4e5f-4061-8293-a4b5c6d7e8f9", Guid "22222222-4e5f-4061-8293-a4b5c6d7e8f9")

/// The format's own damage detection: no other bytes of the same length pass for it.
let private refusesEveryFlip (bytes: byte array) decodes =
    for at in 0 .. bytes.Length * 8 - 1 do
        let damaged = Array.copy bytes
        damaged[at / 8] <- damaged[at / 8] ^^^ (1uy <<< at % 8)
        Expect.isFalse (decodes damaged) $"bit {at} flipped"

    for length in 0 .. bytes.Length - 1 do
        Expect.isFalse (decodes bytes[.. length - 1]) $"cut to {length} bytes"

let private throwsCorruption body =
    try
        body ()
        true
    with :? StorageCorruptionException ->
        false

let private valueDecodes (key: byte array) (record: byte array) =
    throwsCorruption (fun () ->
        let mutable found = ReadOnlySpan.Empty
        ValueRecord.Decode(ReadOnlySpan record, ReadOnlySpan key, "directory", &found) |> ignore)

let private changelogDecodes (key: byte array) (record: byte array) =
    throwsCorruption (fun () -> ChangelogRecord.Decode(ReadOnlySpan record, ReadOnlySpan key, "directory").Length |> ignore)

let private changelogKey =
    let bytes = Array.zeroCreate ChangelogRecord.KeyBytes
    ChangelogRecord.EncodeKey(Span bytes, 0x0102030405060708L, 0x090a0b0c)
    bytes

let private encoded length encode =
    let bytes = Array.zeroCreate length
    encode bytes
    bytes

let private identity =
    NodeIdentity(
        NodeRole.Leader,
        3L,
        Guid "6f0e9d5c-3a41-4c5e-9a1b-2f7d8c3b4a59",
        Guid "0a1b2c3d-4e5f-4061-8293-a4b5c6d7e8f9",
        NodeState.RecoveringLostDisk,
        ImmutableArray.Create(Guid "11111111-4e5f-4061-8293-a4b5c6d7e8f9", Guid "22222222-4e5f-4061-8293-a4b5c6d7e8f9")
    )

/// Of a site whose nodes were changed.
let private changed =
    let nodes = ImmutableSortedDictionary.CreateRange [ KeyValuePair(3L, "south:8445"); KeyValuePair(4L, "10.0.0.4:8445") ]

    NodeIdentity(
        identity.Role,
        identity.NodeId,
        identity.HistoryId,
        identity.StoreId,
        identity.State,
        identity.Founders,
        InitialNodeIds = ImmutableArray.Create(1L, 2L, 3L),
        Nodes = nodes,
        ConfiguredAddress = "south:8445",
        PredecessorEpoch = Nullable epoch
    )

let tests =
    testList
        "stored formats"
        [ testCase "a value" (fun () ->
              let bytes =
                  let header = header

                  encoded (ValueRecord.HeaderBytes &header + value.Length) (fun bytes ->
                      let header = header
                      ValueRecord.Encode(Span bytes, ReadOnlySpan key, &header, ReadOnlySpan value))

              golden "value" bytes
              let mutable found = ReadOnlySpan.Empty
              Expect.equal (ValueRecord.Decode(ReadOnlySpan(readGolden "value"), ReadOnlySpan key, "", &found)) header "header"
              Expect.equal (found.ToArray()) value "value"
              refusesEveryFlip bytes (valueDecodes key)
              Expect.isFalse (valueDecodes "package/zlib1h"B bytes) "a value under another key")

          testCase "an applied state" (fun () ->
              let ring =
                  AppliedState(
                      state.Index,
                      state.Term,
                      state.Revision,
                      state.Incarnation,
                      state.Chain,
                      Epoch = epoch,
                      Compacted = 4L,
                      Break = HistoryBreak(7L, 6L, 5L),
                      Staging = StagedRevisionScheme(31, 8L, 9L),
                      IsPendingDeleteOrReplace = true
                  )

              let encode hasHistory =
                  AppliedStateCodec.Encode(Span(Array.zeroCreate AppliedStateCodec.MaxEncodedBytes), &ring, hasHistory).ToArray()

              let decode (bytes: byte array) : bool * AppliedState = AppliedStateCodec.TryDecode(ReadOnlySpan bytes)

              let fields (state: AppliedState) =
                  state, state.Epoch, state.Compacted, state.Break, state.Staging, state.IsPendingDeleteOrReplace

              golden "applied" (encode true)
              Expect.equal (readGolden "applied" |> decode |> snd |> fields) (fields ring) "the state"
              refusesEveryFlip (encode true) (decode >> fst)
              let content = AppliedState(1L, 2L, 9L, state.Incarnation, state.Chain, HistoryOmittedThrough = 8L, FormatVersion = 13)
              let omitting = AppliedStateCodec.Encode(Span(Array.zeroCreate AppliedStateCodec.MaxEncodedBytes), &content, true).ToArray()
              golden "applied-omitting-history" omitting
              Expect.equal (readGolden "applied-omitting-history" |> decode |> snd).HistoryOmittedThrough 8L "the omitted history"
              refusesEveryFlip omitting (decode >> fst)

              for hasHistory in [ false; true ] do
                  Expect.equal (AppliedStateCodec.HasHistory(ReadOnlySpan(encode hasHistory))) hasHistory "keeps earlier versions")

          testCase "a hidden record" (fun () ->
              let bytes = MetaRecord.EncodeHidden(258L, ReadOnlySpan value)
              let decode id (bytes: byte array) = MetaRecord.DecodeHidden(id, ReadOnlySpan bytes, "").ToArray()
              let decodes id bytes = throwsCorruption (fun () -> decode id bytes |> ignore)
              golden "hidden" (Array.append (MetaRecord.HiddenKey 258L) bytes)
              Expect.equal (decode 258L bytes) value "the value"
              refusesEveryFlip bytes (decodes 258L)
              Expect.isFalse (decodes 259L bytes) "a record under another id")

          testCase "a changelog key, in numeric order" (fun () ->
              golden "changelog-key" changelogKey

              Expect.equal
                  (ChangelogRecord.DecodeKey(ReadOnlySpan(readGolden "changelog-key"), ""))
                  (struct (0x0102030405060708L, 0x090a0b0c))
                  "key"

              let positions =
                  [ for revision in [ 1L; 2L; 255L; 256L; 65536L; Int64.MaxValue ] do
                        for part in [ 0; 1; 255; 256; Int32.MaxValue ] -> revision, part ]

              let keys =
                  positions
                  |> List.map (fun (revision, part) ->
                      encoded ChangelogRecord.KeyBytes (fun bytes -> ChangelogRecord.EncodeKey(Span bytes, revision, part)))

              for first, second in List.pairwise keys do
                  Expect.isLessThan (first.AsSpan().SequenceCompareTo(ReadOnlySpan second)) 0 "bytewise order")

          testCase "a changelog record" (fun () ->
              let bytes =
                  encoded (ChangelogRecord.HeaderBytes + value.Length) (fun bytes ->
                      ChangelogRecord.Encode(Span bytes, ReadOnlySpan changelogKey, ReadOnlySpan value))

              golden "changelog-record" bytes
              let record = ChangelogRecord.Decode(ReadOnlySpan(readGolden "changelog-record"), ReadOnlySpan changelogKey, "")
              Expect.equal (record.ToArray()) value "record"
              refusesEveryFlip bytes (changelogDecodes changelogKey))

          testCase "the changelog's floor" (fun () ->
              let bytes = encoded MetaRecord.FloorRecordBytes (fun bytes -> MetaRecord.EncodeFloor(Span bytes, 0x0102030405060708L))
              golden "changelog-floor" bytes
              Expect.equal (MetaRecord.DecodeFloor(ReadOnlySpan(readGolden "changelog-floor"), "")) 0x0102030405060708L "floor"
              let decodes (bytes: byte array) = throwsCorruption (fun () -> MetaRecord.DecodeFloor(ReadOnlySpan bytes, "") |> ignore)
              refusesEveryFlip bytes decodes)

          testCase "a changelog mark" (fun () ->
              let mark = ChangelogMark(0x0102030405060708L, 0x1112131415161718L, 0x2122232425262728L)
              let key = encoded MetaRecord.MarkKeyBytes (fun bytes -> MetaRecord.EncodeMarkKey(Span bytes, mark.Revision))

              let bytes =
                  encoded MetaRecord.MarkRecordBytes (fun bytes ->
                      let mark = mark in MetaRecord.EncodeMark(Span bytes, ReadOnlySpan key, &mark))

              golden "changelog-mark-key" key
              golden "changelog-mark" bytes
              let decode (key: byte array) (bytes: byte array) = MetaRecord.DecodeMark(ReadOnlySpan key, ReadOnlySpan bytes, "")
              Expect.equal (decode (readGolden "changelog-mark-key") (readGolden "changelog-mark")) mark "mark"
              refusesEveryFlip bytes (fun bytes -> throwsCorruption (fun () -> decode key bytes |> ignore))
              refusesEveryFlip key (fun key -> throwsCorruption (fun () -> decode key bytes |> ignore)))

          testCase "identities of nodes differ if one field differs" (fun () ->
              let create nodeId founders =
                  NodeIdentity(identity.Role, nodeId, identity.HistoryId, identity.StoreId, identity.State, founders)

              let role, history, store, state = identity.Role, identity.HistoryId, identity.StoreId, identity.State
              Expect.equal (create 3L identity.Founders) identity "the same fields"

              for field, other in
                  [ "id", create 4L identity.Founders
                    "founders", create 3L ImmutableArray.Empty
                    "initial nodes",
                    NodeIdentity(role, 3L, history, store, state, identity.Founders, InitialNodeIds = changed.InitialNodeIds)
                    "nodes", NodeIdentity(role, 3L, history, store, state, identity.Founders, Nodes = changed.Nodes)
                    "address", NodeIdentity(role, 3L, history, store, state, identity.Founders, ConfiguredAddress = "south:8445") ] do
                  Expect.notEqual other identity field)

          for name, identity in [ "node.json", identity; "node-changed.json", changed ] do
              testCase $"a node's identity, {name}" (fun () ->
                  let bytes = NodeIdentityFile.Encode identity
                  expectGolden name (Encoding.UTF8.GetString bytes)
                  let decode (bytes: byte array) = NodeIdentityFile.Decode("node.json", ReadOnlyMemory bytes)
                  Expect.equal (decode (File.ReadAllBytes(file name))) identity "identity"

                  // White space may change; nothing that is said may.
                  for at in 0 .. bytes.Length * 8 - 1 do
                      let damaged = Array.copy bytes
                      damaged[at / 8] <- damaged[at / 8] ^^^ (1uy <<< at % 8)

                      try
                          Expect.equal (decode damaged) identity $"bit {at} flipped"
                      with :? StorageException ->
                          ()) ]
