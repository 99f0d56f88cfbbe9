/// Tests of the properties of commands.
module Regatta.Core.Tests.CommandTests

open System
open System.Collections.Immutable
open Expecto
open Regatta.Core
open Regatta.Core.Changes
open Regatta.Core.Codecs
open Regatta.Core.Tests.Build

let private install revision = InstallCommand(incarnation, revision, ChainHash(UInt128.One), UInt128.One)
let private batch before = ReplicatedBatch(incarnation, before, [||].ToImmutableArray())

let private advances incarnation revision omittedThrough (install: InstallCommand) =
    let table = AppliedState(0L, 0L, revision, incarnation, ChainHash(), HistoryOmittedThrough = omittedThrough)
    install.Advances &table

let private record (changes: Change list) = ChangeRecord(ChainHash(UInt128.One), (Array.ofList changes).ToImmutableArray()).ToCommand()

let private states =
    [ testCase "an installation applies to tables of its incarnation with a lower revision" (fun () ->
          Expect.isTrue (install 5L |> advances incarnation 4L 0L) "one that is behind"
          Expect.isFalse (install 5L |> advances incarnation 5L 0L) "one that has come as far"
          Expect.isFalse (install 5L |> advances (Incarnation(incarnation.History, 8L)) 4L 0L) "one of another life")

      testCase "an installation applies at the table's own revision only if it has more of the omitted history" (fun () ->
          let omitting through = InstallCommand(incarnation, 5L, ChainHash(UInt128.One), UInt128.One, HistoryOmittedThrough = through)
          let outcomes = [ for through in [ 0L; 2L; 3L; 4L ] -> omitting through |> advances incarnation 5L 3L ]
          Expect.equal outcomes [ true; true; false; false ] "a table without its first three revisions"
          Expect.isFalse (install 5L |> advances incarnation 6L 3L) "a table that has moved on")

      testCase "an erasure applies to any table that has a revision" (fun () ->
          let erases revision = InstallCommand.Erasure incarnation |> advances incarnation revision 0L
          Expect.equal (erases 0L, erases 1L) (false, true) "at revisions 0 and 1")

      testCase "a replicated batch applies to tables that are at its first revision" (fun () ->
          Expect.isTrue ((batch 5L).Follows(incarnation, 5L)) "there"
          Expect.isFalse ((batch 5L).Follows(incarnation, 4L)) "behind"
          Expect.isFalse ((batch 5L).Follows(incarnation, 6L)) "beyond") ]

let private ranges =
    [ testCase "an interval without a key between its ends is empty" (fun () ->
          Expect.isTrue (interval "a" "a").IsEmpty "the same"
          Expect.isTrue (interval "b" "a").IsEmpty "the wrong way round"
          Expect.isFalse (interval "a" "b").IsEmpty "one key at least")

      testCase "the range of a prefix has exactly the keys that start with it" (fun () ->
          let keys = [ [| 0uy |]; [| 1uy |]; [| 1uy; 255uy |]; [| 1uy; 255uy; 0uy |]; [| 2uy |]; [| 255uy |]; [| 255uy; 1uy |] ]

          for prefix, key in List.allPairs ([||] :: keys) keys do
              let range = KeyRange.WithPrefix(ReadOnlyMemory prefix)
              Expect.isFalse range.Start.IsEmpty "it starts at a valid key"
              Expect.equal (range.Contains(ReadOnlySpan key)) (Array.truncate prefix.Length key = prefix) (Convert.ToHexString key)) ]

let private others =
    [ testCase "commands for other sites do not request previous records" (fun () ->
          let put: Change = Change.Put(bytes "a", bytes "1", 3L, 1L, 0L)

          match record [ put ] with
          | :? PutCommand as sent -> Expect.isFalse sent.WantPrevious "a put alone"
          | other -> failtestf "%A" other

          match record [ put; Change.Delete(bytes "b", 2L); Change.DeleteRange(interval "c" "d", 4L) ] with
          | :? TxnCommand as sent ->
              match List.ofSeq sent.Success with
              | [ :? TxnOp.Put as put; :? TxnOp.DeleteRange as singleKey; :? TxnOp.DeleteRange as range ] ->
                  Expect.isFalse put.WantPrevious "a put"
                  Expect.equal (singleKey.WantPrevious, singleKey.WantCount) (false, false) "a key that is deleted"
                  Expect.equal (range.WantPrevious, range.WantCount) (false, false) "a range that is deleted"
              | other -> failtestf "%A" other
          | other -> failtestf "%A" other) ]

let private numbers =
    let refused name (command: TableCommand) =
        Expect.throwsT<OverflowException> (fun () -> payload [ command ] |> ignore) $"%s{name}: written"
        Expect.throwsT<OverflowException> (fun () -> CommandSize.Of command |> ignore) $"%s{name}: measured"

    [ testCase "negative numbers cannot be encoded, and are not written as large ones" (fun () ->
          let before = Incarnation(incarnation.History, -1L)
          refused "an installation's revision" (install -1L)
          refused "an epoch" (EpochCommand(SiteEpoch(-1L, localSite, localSite), incarnation))
          refused "a time" (DummyCommand(Origin = CommandOrigin("", -1L)))
          refused "where a batch begins" (batch -1L)
          refused "an installation's life" (InstallCommand(before, 1L, ChainHash(UInt128.One), UInt128.One))
          refused "a batch's life" (ReplicatedBatch(before, 1L, [||].ToImmutableArray())))

      testCase "commands without keys are decoded as they were encoded, and have the computed size and highest revision" (fun () ->
          let epoch = SiteEpoch(300L, localSite, remoteSite)

          let commands: (TableCommand * int64) list =
              [ EpochCommand(epoch, incarnation), 74L
                BreakCommand(1_000L, epoch, incarnation, PreviousBreakRevision = 200L), 1_064L
                GrantLeaseCommand(-300L, 200L), 10L
                GrantLeaseCommand(-300L, 200L, EndsWithLastKey = true), 10L
                RevokeLeaseCommand(-300L, 200L, 20_000L), 11L
                CompactCommand 300L, 10L ]

          for command, highest in commands do
              let entry = payload [ command ]
              Expect.equal (Decoded.entry entry) [ command ] "decoded"
              Expect.equal (int (EntryWriter.Measure command)) (entry.Length - EntryWriter.HeaderBytes) $"the size of {command}"
              let mutable reader = EntryReader entry
              Expect.equal (reader.GetMaxRevisionAfter(incarnation, 10L)) highest $"the revision after {command}")

      testCase "another wire version is reported as missing, older or newer" (fun () ->
          Expect.isNull (WireVersion.DescribeMismatch("it", WireVersion.Current)) "the current one"

          for version, words in
              [ 0, "it states no"; WireVersion.Current - 1, "it has the older"; WireVersion.Current + 1, "it has the newer" ] do
              Expect.stringStarts (nonNull (WireVersion.DescribeMismatch("it", version))) words "the message")

      testCase "every storage version from 12 to the current one is readable, and no other" (fun () ->
          let readable = [ 0..255 ] |> List.filter (fun version -> isNull (StorageVersion.DescribeUnreadable("it", version)))
          Expect.equal readable [ 12 .. StorageVersion.Current ] "without an error"
          Expect.equal ([ 0..255 ] |> List.filter StorageVersion.IsReadable) readable "readable")

      testCase "a batch within a batch is refused" (fun () ->
          let nested = ReplicatedBatch(incarnation, 1L, [| batch 1L :> TableCommand |].ToImmutableArray())

          Expect.throwsC (fun () -> payload [ nested ] |> ignore) (fun e ->
              Expect.stringContains e.Message "A replicated batch holds a ReplicatedBatch" "the sentence"))

      testCase "errors about damage name the damaged part" (fun () ->
          let expectNamed (read: unit -> unit) (name: string) =
              Expect.throwsC read (fun e -> Expect.stringContains e.Message name "the name")

          expectNamed (fun () -> ChangeCodec.ReadRemovedKeys(ReadOnlyMemory [||]) |> ignore) "Changelog part"
          expectNamed (fun () -> ChangeCodec.ReadChainHash(ReadOnlyMemory [||]) |> ignore) "Changelog record"

          expectNamed
              (fun () -> ChangeCodec.ReadChainHash(ReadOnlyMemory [| 2uy; 2uy |]) |> ignore)
              "16 more bytes are expected and 1 are left") ]

let tests = testList "commands" (states @ ranges @ others @ numbers)
