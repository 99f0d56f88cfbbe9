module Regatta.Core.Tests.ChangeTests

open System
open System.IO
open Expecto
open FsCheck.FSharp
open Regatta.Core
open Regatta.Core.Apply
open Regatta.Core.Changes
open Regatta.Core.Tests.Build
open Regatta.Testing

/// A table whose second revision has an effect of every kind, and that revision's parts.
let private everyKind () =
    let table = TableUnderTest()
    table.ApplyOne(txnOf [ for key in [ "a"; "b"; "c"; "d" ] -> putOp key key ]) |> ignore

    table.ApplyOne(txnOf [ putOp "new" "1"; putOp "a" "2"; deleteOp (single "d"); deleteOp (interval "b" "d"); rangeOp allKeys ])
    |> ignore

    table, [ for struct (_, _, record) in table.Memory.Changes 2L -> ReadOnlyMemory record ]

let private record () = everyKind () |> snd |> List.head

let private describe (change: Change) =
    match change with
    | :? Change.Put as put -> $"put {text put.Key}={text put.Value} {put.CreateRevision}/{put.Version} for {put.PrevModRevision}"
    | :? Change.Delete as delete -> $"delete {text delete.Key} of {delete.PrevModRevision}"
    | :? Change.DeleteRange as delete -> $"delete {text delete.Range.Start}..{text delete.Range.End} {delete.DeletedCount}"
    | other -> failtestf "a %s" (other.GetType().Name)

let private keyOf (removed: RemovedKey) = text removed.Key, removed.PrevModRevision

let private lastRecord (table: TableUnderTest) =
    let struct (_, _, record) = table.Memory.Changes table.Applied.Revision |> Array.head
    ChangeCodec.Read(ReadOnlyMemory record)

let private withByte index value (record: ReadOnlyMemory<byte>) =
    let copy = record.ToArray()
    copy[index] <- value
    ReadOnlyMemory copy

let private reading =
    [ testCase "a transaction is recorded as its puts and deletes in order, without reads" (fun () ->
          let record = ChangeCodec.Read(record ())

          Expect.equal
              (record.Changes |> Seq.map describe |> List.ofSeq)
              [ "put new=1 2/1 for 0"; "put a=2 1/2 for 1"; "delete d of 1"; "delete b..d 2" ]
              "changes")

      testCase "the keys of a range delete are in a part that names its change" (fun () ->
          let removed = ChangeCodec.ReadRemovedKeys(everyKind () |> snd |> List.item 1)
          Expect.equal removed.ChangeIndex 3 "position of the change"
          Expect.equal (removed.Keys |> Seq.map keyOf |> List.ofSeq) [ "b", 1L; "c", 1L ] "keys")

      testCase "a change has the revision that it replaced, which may be its own" (fun () ->
          let table = TableUnderTest()
          let last () = (lastRecord table).Changes |> Seq.map describe |> List.ofSeq

          for command in [ put "a" "1"; put "a" "2"; put "b" "3" ] do
              table.ApplyOne command |> ignore

          table.ApplyOne(txnOf [ putOp "a" "4"; putOp "a" "5"; deleteOp (single "a"); putOp "a" "6"; putOp "b" "7" ]) |> ignore

          Expect.equal
              (last ())
              [ "put a=4 1/3 for 2"; "put a=5 1/4 for 4"; "delete a of 4"; "put a=6 4/1 for 0"; "put b=7 3/2 for 3" ]
              "changes of the transaction"

          table.ApplyOne(delete (single "b")) |> ignore
          Expect.equal (last ()) [ "delete b of 4" ] "a delete")

      testCase "records that the changelog may lose are saved with the change that replaces them" (fun () ->
          let table = TableUnderTest()

          for command in [ txnOf [ putOp "a" "old"; putOp "b" "older" ]; put "c" "1"; put "c" "2"; put "c" "3" ] do
              table.ApplyOne command |> ignore

          let last = txn [] [ putOp "a" "new"; deleteOp allKeys ] []
          table.ApplyOne(TxnCommand(last.Compares, last.Success, last.Failure, Origin = CommandOrigin("alice", 5L))) |> ignore

          let parts =
              [ for struct (_, part, record) in table.Memory.Changes 5L do
                    if part > 0 then ReadOnlyMemory record ]

          let saved =
              parts
              |> Seq.collect ChangeCodec.ReadPreviousValues
              |> Seq.map (fun entry -> text entry.Key, text entry.Value, entry.Header)
              |> List.ofSeq

          let header = RecordHeader(1L, 1L, 1L)
          Expect.equal saved [ "a", "old", header; "b", "older", header ] "c is young enough")

      testCase "the origin is in the revision's first record, outside its changes and its chain hash" (fun () ->
          let recordOf (command: TableCommand) =
              let table = TableUnderTest()
              table.ApplyOne command |> ignore
              let struct (_, _, record) = Seq.exactlyOne (table.Memory.Changes 1L)
              record

          // Some lengths of the author look like the kind of a change.
          for author in [ for length in 0..8 -> String('a', length) ] do
              let origin = CommandOrigin(author, 5L)
              let plain, signed = recordOf (DummyCommand()), recordOf (DummyCommand(Origin = origin))
              Expect.equal (Option.ofObj (ChangeCodec.ReadOrigin signed)) (Some origin) "the origin"
              Expect.isNull (ChangeCodec.ReadOrigin plain) "no origin"
              Expect.equal (ChangeCodec.ReadChainHash signed) (ChangeCodec.ReadChainHash plain) "the chain hash"
              Expect.isEmpty (ChangeCodec.Read signed).Changes "changes"
              Expect.isFalse (ChangeCodec.ReadPreviousRevision(ReadOnlySpan signed).HasValue) "it is a history break"
              signed[signed.Length - 1] <- 255uy
              Expect.throwsT<IO.InvalidDataException> (fun () -> ChangeCodec.Read signed |> ignore) "a damaged length")

      testCase "however much entries replace that are applied together, all of it is saved" (fun () ->
          let table = TableUnderTest()
          let count = 70
          let large = String('v', 1 <<< 20)
          table.Apply [ for key in 1..count -> put (string key) large ] |> ignore
          table.Apply(List.replicate count (DummyCommand() :> TableCommand)) |> ignore
          let next = table.Applied.Index

          let entries =
              [| for key in 1..count -> CommittedEntry(next + int64 key, 1L, payload [ delete (single (string key)) ], null) |]

          table.Machine.Apply(ReadOnlySpan entries)

          let saved =
              [ for struct (_, part, record) in table.Memory.Changes(2L * int64 count + 1L) do
                    if part > 0 then yield! ChangeCodec.ReadPreviousValues(ReadOnlyMemory record) ]

          Expect.equal saved.Length count "values")

      testCase "operations without effect are not recorded" (fun () ->
          let table = TableUnderTest()

          for command in [ delete (single "k"); delete allKeys; txnOf []; DummyCommand(); txnOf [ deleteOp (single "k") ] ] do
              table.ApplyOne command |> ignore
              Expect.isEmpty (lastRecord table).Changes $"changes of {command}"

          Expect.equal table.Applied.Revision 5L "each has its revision")

      testCase "a range delete of many keys is split into parts of limited size, in key order" (fun () ->
          let table = TableUnderTest()
          let keys = [ for i in 1..300 -> i.ToString "d4" + String('k', 1000) ]
          table.Apply [ for key in keys -> put key "v" ] |> ignore
          table.ApplyOne(delete allKeys) |> ignore
          let all = [ for struct (_, part, record) in table.Memory.Changes 301L -> part, record ]

          let parts =
              all
              |> List.filter (fun (part, record) -> ChangeCodec.MatchesFilter(part, ReadOnlySpan record, ChangeParts.WithRemovedKeys))

          let removed = parts |> List.tail |> List.map (fun (_, record) -> ChangeCodec.ReadRemovedKeys(ReadOnlyMemory record))
          Expect.equal (List.map fst all) [ 0 .. all.Length - 1 ] "parts, with those that save the older half of the records"
          Expect.equal (parts.Length, all.Length) (6, 23) "parts"
          Expect.all all (fun (_, record) -> record.Length < (64 <<< 10) + 1_100) "each part is about 64 KiB at most"
          Expect.all removed (fun part -> part.ChangeIndex = 0) "all belong to the one change"
          Expect.equal (removed |> List.collect (fun part -> part.Keys |> Seq.map (keyOf >> fst) |> List.ofSeq)) keys "keys"
          Expect.equal ((lastRecord table).Changes |> Seq.map describe |> List.ofSeq) [ "delete \000.. 300" ] "the record itself")

      testCase "a range delete whose last key fills a part has no empty part after it" (fun () ->
          let table = TableUnderTest()
          // As long as a part may get.
          table.ApplyOne(put (String('k', ChangeWriter.RemovedKeysChunkBytes)) "v") |> ignore
          table.ApplyOne(delete allKeys) |> ignore
          Expect.equal [ for struct (_, part, _) in table.Memory.Changes 2L -> part ] [ 0; 1 ] "the record and one part")

      testCase "the formats are those of the golden files" (fun () ->
          match everyKind () |> snd with
          | [ record; removed ] ->
              let golden = Golden.check "change-v2.bin" record
              Expect.equal ((ChangeCodec.Read golden).Changes.Length) 4 "changes in the golden record"
              let removed = Golden.check "removed-v2.bin" removed
              Expect.equal ((ChangeCodec.ReadRemovedKeys removed).Keys.Length) 2 "keys in the golden part"
          | other -> failtestf "%d parts" other.Length) ]

let private commands =
    [ testCase "a record is sent as a dummy if it is empty, as a put if it is one, else as a transaction without compares" (fun () ->
          let table = TableUnderTest()

          let kindOf command =
              table.ApplyOne command |> ignore
              (lastRecord table).ToCommand().GetType()

          Expect.equal (kindOf (delete allKeys)) typeof<DummyCommand> "nothing"
          Expect.equal (kindOf (txnOf [ putOp "a" "1"; rangeOp allKeys ])) typeof<PutCommand> "one put"
          Expect.equal (kindOf (txnOf [ putOp "a" "1"; putOp "a" "2" ])) typeof<TxnCommand> "two puts of one key"
          Expect.equal (kindOf (delete (single "a"))) typeof<TxnCommand> "a delete")

      testCase "two puts of one key are both recorded, so that versions are equal at other sites" (fun () ->
          let table = TableUnderTest()
          table.ApplyOne(txnOf [ putOp "a" "1"; putOp "a" "2" ]) |> ignore
          let copy = TableUnderTest()
          copy.ApplyOne((lastRecord table).ToCommand()) |> ignore
          Expect.equal copy.Content [ "a", (1L, 1L, 2L), "2" ] "the copy"
          Expect.equal copy.Applied.Chain table.Applied.Chain "chain") ]

let private chain =
    let at (commands: TableCommand list) =
        let table = TableUnderTest()
        table.Apply commands |> ignore
        table.Applied.Chain

    [ testCase "the chain starts with the incarnation" (fun () ->
          let other = Incarnation(incarnation.History, incarnation.Number + 1L)
          let elsewhere = Incarnation(Guid "00000000-0000-0000-0000-000000000001", incarnation.Number)
          Expect.notEqual (ChainHash.Seed incarnation) (ChainHash.Seed other) "another number"
          Expect.notEqual (ChainHash.Seed incarnation) (ChainHash.Seed elsewhere) "another history")

      testCase "histories with equal data but different changes have different chain hashes" (fun () ->
          let plain = at [ put "a" "1"; put "b" "2" ]
          Expect.equal (at [ put "a" "1"; txnOf [ putOp "b" "2" ] ]) plain "a put in a transaction does the same"
          Expect.notEqual (at [ put "b" "2"; put "a" "1" ]) plain "another order"
          Expect.notEqual (at [ put "a" "1"; put "b" "3" ]) plain "another value"
          Expect.notEqual (at [ txnOf [ putOp "a" "1"; putOp "b" "2" ]; DummyCommand() ]) plain "other revisions")

      testCase "the chain hash distinguishes where a key ends and its value starts" (fun () ->
          Expect.notEqual (at [ put "ab" "c" ]) (at [ put "a" "bc" ]) "a byte that changes sides")

      Property.test
          "a record with a flipped bit does not continue the chain"
          (Scale.pick 500 5_000)
          (Gen.constant () |> Gen.bind (fun () -> Gen.choose (8, 8 * (record ()).Length - 1)))
          (fun _ -> Seq.empty)
          (fun bit ->
              let table, parts = everyKind ()
              let struct (_, _, first) = table.Memory.Changes 1L |> Array.head
              let previous = ChangeCodec.ReadChainHash(ReadOnlyMemory first)
              Expect.isTrue (ChangeCodec.ContinuesChain(previous, 2L, parts.Head)) "as it was written"
              Expect.isFalse (ChangeCodec.ContinuesChain(previous, 3L, parts.Head)) "at another revision"
              let turned = withByte (bit / 8) (parts.Head.Span[bit / 8] ^^^ (1uy <<< bit % 8)) parts.Head
              Expect.isFalse (ChangeCodec.ContinuesChain(previous, 2L, turned)) $"bit {bit}")

      testCase "a hash is read as it was written" (fun () ->
          let hash = ChainHash.Seed incarnation
          let bytes = Array.zeroCreate ChainHash.SizeInBytes
          hash.WriteTo(Span bytes)
          Expect.equal (ChainHash.ReadFrom(ReadOnlySpan bytes)) hash "hash"
          Expect.equal ((string hash).Length) 32 "hex digits") ]

let private refusals =
    [ testCase "a record that is truncated within a change is refused" (fun () ->
          let record = record ()
          // Truncating a record after a complete change gives a valid record: the store protects the length.
          let validLengths = [ 17; 17 + 9; 17 + 9 + 8; 17 + 9 + 8 + 4 ]

          for length in 0 .. record.Length - 1 do
              if not (List.contains length validLengths) then
                  refuses "Changelog record" (fun () -> ChangeCodec.Read(record.Slice(0, length)) |> ignore))

      testCase "an unknown format is refused" (fun () ->
          refuses "format 9 is unknown" (fun () -> ChangeCodec.Read(withByte 0 9uy (record ())) |> ignore)
          refuses "format 9 is unknown" (fun () -> ChangeCodec.ReadChainHash(withByte 0 9uy (record ())) |> ignore)
          refuses "format 0 is unknown" (fun () -> ChangeCodec.ReadRemovedKeys(ReadOnlyMemory [| 0uy |]) |> ignore))

      testCase "an unknown kind of change is refused" (fun () ->
          refuses "unknown kind of change 9" (fun () -> ChangeCodec.Read(withByte 17 9uy (record ())) |> ignore))

      testCase "a revision or position out of range is refused" (fun () ->
          let maxVarint = [ yield! List.replicate 9 0xffuy; 1uy ]
          let put = [ 2uy; yield! List.replicate 16 0uy; 1uy; 0uy; 0uy; yield! maxVarint; 1uy ]
          refuses "out of range" (fun () -> ChangeCodec.Read(ReadOnlyMemory(Array.ofList put)) |> ignore)
          refuses "out of range" (fun () -> ChangeCodec.ReadRemovedKeys(ReadOnlyMemory(Array.ofList (2uy :: maxVarint))) |> ignore))

      Property.test
          "a damaged record is refused or read as other changes, never an unexpected error"
          (Scale.pick 2_000 50_000)
          (Gen.map2
              (fun index value -> index, value)
              (Gen.constant () |> Gen.bind (fun () -> Gen.choose (0, (record ()).Length - 1)))
              (Gen.choose (0, 255)))
          (fun _ -> Seq.empty)
          (fun (index, value) ->
              try
                  ChangeCodec.Read(withByte index (byte value) (record ())) |> ignore
              with :? InvalidDataException ->
                  ()) ]

let tests = testList "the changelog" (reading @ commands @ chain @ refusals)
