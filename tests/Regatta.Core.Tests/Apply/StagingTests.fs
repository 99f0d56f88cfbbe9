/// Tests of the release command: its encoding, and what staged tables and rings accept.
module Regatta.Core.Tests.StagingTests

open System
open System.Collections.Immutable
open Expecto
open FsCheck.FSharp
open Regatta.Core
open Regatta.Core.Codecs
open Regatta.Core.Tests.Build
open Regatta.Testing

let private slot3 = StagedRevisionScheme(3, 64L, 64L)
let private stage = ReleaseCommand(incarnation, 0L, 64L, StagedRevisionScheme(0, 64L, 0L))
let private applies (table: TableUnderTest) (command: TableCommand) = (resultAs<ReplicatedResult>(table.ApplyOne command)).IsApplied

let private release before revision retracts =
    ReleaseCommand(
        incarnation,
        before,
        revision,
        slot3,
        RevertsAbortedRelease = retracts,
        HiddenRecords = ImmutableArray.Create(HiddenRecord(5L, bytes $"r{revision}")),
        Operations = ImmutableArray.Create(putOp "k" $"v{revision}", deleteOp (single "old"))
    )

/// A ring in slot 3, at revision 70.
let private ring () =
    let table = TableUnderTest localSite
    table.Apply [ put "old" "1"; stage; release 64L 70L false ] |> ignore
    table

let private hidden (table: TableUnderTest) =
    use view = table.Store.OpenView()
    text (view.GetHiddenRecord 5L)

let private commands =
    gen {
        let number = Gen.choose (0, 63) |> Gen.map (fun shift -> Int64.MaxValue >>> shift)
        let value = Gen.elements [ ""; "v"; String('v', 200) ]
        let few items = Gen.listOf items |> Gen.resize 3
        let! n = Gen.arrayOfLength 5 number
        let! slot, retracts = Gen.zip (Gen.choose (0, 31)) (Gen.elements [ false; true ])
        let! records = few (Gen.map2 (fun id value -> HiddenRecord(id, bytes value)) number value)
        let! operations = few (Gen.oneof [ Gen.map (putOp "k") value; Gen.constant (deleteOp (single "k")) ])

        return
            ReleaseCommand(
                incarnation,
                n[0],
                n[1],
                StagedRevisionScheme(slot, n[2], n[3]),
                RevertsAbortedRelease = retracts,
                NewEpoch = SiteEpoch(n[4], localSite, remoteSite),
                HiddenRecords = records.ToImmutableArray(),
                Operations = operations.ToImmutableArray()
            )
    }

let private fields (command: ReleaseCommand) =
    (command.Incarnation, command.BaseRevision, command.NewRevision, command.Staging, command.RevertsAbortedRelease, command.NewEpoch),
    [ for record in command.HiddenRecords -> record.Id, text record.Value ],
    Decoded.command (txnOf command.Operations)

let private encoding =
    [ Property.test
          "is decoded as it was encoded, and has the computed size"
          (Scale.pick 500 20_000)
          commands
          (fun _ -> Seq.empty)
          (fun command ->
              let entry = payload [ command ]
              Expect.equal (fields (List.exactlyOne (Decoded.entry entry) :?> ReleaseCommand)) (fields command) "the command"
              Expect.equal (EntryWriter.Measure command) (int64 (entry.Length - EntryWriter.HeaderBytes)) "its size")

      testCase "has the format of the golden file" (fun () -> Golden.check "release-v1.bin" (payload [ release 70L 134L true ]) |> ignore)

      testCase "is refused with a slot that does not exist" (fun () ->
          refuses "slot 32" (fun () ->
              Decoded.entry (payload [ ReleaseCommand(incarnation, 0L, 64L, StagedRevisionScheme(32, 1L, 1L)) ]) |> ignore))

      testCase "is refused when truncated anywhere" (fun () ->
          let entry = payload [ release 70L 134L true ]

          for length in 1 .. entry.Length - 1 do
              refuses "Raft entry" (fun () -> Decoded.entry (entry.Slice(0, length)) |> ignore)) ]

let private applying =
    [ testCase "changes keys and hidden records in one revision" (fun () ->
          let table = ring ()
          Expect.equal (table.Content, hidden table, table.Applied.Staging) ([ "k", (70L, 70L, 1L), "v70" ], "r70", slot3) "the ring")

      testCase "is skipped if it is repeated, late, early, not above the table, or for another incarnation" (fun () ->
          let table = ring ()
          let foreign = ReleaseCommand(Incarnation(incarnation.History, 99L), 70L, 134L, slot3)
          let stagesAgain = ReleaseCommand(incarnation, 1L, 128L, StagedRevisionScheme(0, 128L, 0L))

          for command in
              [ release 64L 70L true; release 64L 134L true; release 134L 198L true; release 70L 70L true; foreign; stagesAgain ] do
              Expect.isFalse (applies table command) $"{command}"

          Expect.equal (table.Applied.Revision, table.Applied.Compacted, hidden table) (70L, 0L, "r70") "nothing has changed")

      testCase "is skipped at a follower site" (fun () ->
          let table = TableUnderTest localSite
          table.ApplyOne(EpochCommand(SiteEpoch(1L, remoteSite, remoteSite), incarnation)) |> ignore
          Expect.isFalse (applies table stage) "staged")

      testCase "compacts the table only if it retracts" (fun () ->
          let table = ring ()
          table.Apply [ release 70L 134L true; release 134L 198L false ] |> ignore
          Expect.equal (table.Applied.Revision, table.Applied.Compacted) (198L, 134L) "revision and compacted revision"
          let ordinary = tableAfter [ put "k" "v"; CompactCommand 1L ]
          let staged = tableAfter [ put "k" "v"; CompactCommand 1L; stage ]

          Expect.equal
              [ for candidate in [ table; ordinary; staged ] -> candidate.Store.MinWatchRevision ]
              [ 134L; 0L; 0L ]
              "a compaction is no retraction")

      testCase "does not stage a table that has leases, or has reached its revision" (fun () ->
          let leased, busy = TableUnderTest(), TableUnderTest()
          leased.ApplyOne(GrantLeaseCommand(1L, 60L)) |> ignore
          busy.Apply(List.replicate 64 (put "k" "v")) |> ignore
          Expect.equal (applies leased stage, applies busy stage) (false, false) "staged"
          leased.ApplyOne(RevokeLeaseCommand(1L, 0L, 0L)) |> ignore
          Expect.isTrue (applies leased stage) "staged after the lease has ended")

      testCase "keeps client writes and leases out until the table is ordinary again" (fun () ->
          let table = ring ()

          for result in table.Apply [ put "k" "v"; delete allKeys; txnOf [ putOp "k" "v" ]; GrantLeaseCommand(1L, 60L) ] do
              Expect.equal (resultAs<NotLeaderSiteResult> result).Revision 70L "the revision"

          Expect.isTrue (applies table (ReleaseCommand(incarnation, 70L, 134L, StagedRevisionScheme()))) "unstaged"
          Expect.isFalse (applies table (release 134L 198L false)) "a release to an ordinary table"
          Expect.equal (resultAs<PutResult>(table.ApplyOne(put "k" "v"))).Revision 135L "the next write")

      testCase "keeps breaks and epochs in the ring's slot, at follower sites too" (fun () ->
          let leader, follower, epoch = ring (), TableUnderTest remoteSite, SiteEpoch(1L, remoteSite, localSite)

          let results =
              leader.Apply [ BreakCommand(1000L, SiteEpoch(), incarnation); release 1030L 1094L true; EpochCommand(epoch, incarnation) ]

          Expect.equal (results |> List.map _.Revision) [ 1030L; 1094L; 1158L ] "the revisions"

          let state (table: TableUnderTest) =
              let applied = table.Applied

              applied.Revision,
              applied.Chain,
              applied.Epoch,
              applied.Break,
              applied.Compacted,
              applied.Staging,
              table.Content,
              hidden table

          follower.Follow leader
          Expect.equal (state follower) (state leader) "the follower site's table"
          let next = release 1158L 1222L false
          Expect.equal (applies leader next, applies follower next) (false, true) "only the new leader site releases")

      testCase "counts toward an entry's last revision, also after replicated epochs and breaks" (fun () ->
          let batch before (command: TableCommand) = ReplicatedBatch(incarnation, before, ImmutableArray.Create command) :> TableCommand
          let epoch = EpochCommand(SiteEpoch(1L, remoteSite, localSite), incarnation)

          let entry =
              [ batch 0L epoch; batch 1L (BreakCommand(1000L, SiteEpoch(), incarnation)); batch 1000L (release 1000L 6406L false) ]

          let mutable reader = EntryReader(payload entry)
          let predicted = reader.GetMaxRevisionAfter(incarnation, 0L)
          Expect.equal (predicted, (List.last (TableUnderTest().Apply entry)).Revision) (6406L, 6406L) "predicted and applied") ]

let private numbers =
    testCase
        "a ring owns the staged table's revisions up to its fork and then those of its slot, and shows its first as the fork"
        (fun () ->
            let ring, staged, revisions = StagedRevisionScheme(3, 64L, 128L), StagedRevisionScheme(0, 64L, 0L), [ 62L .. 200L ]
            Expect.equal (List.filter ring.OwnsRevision revisions) [ 62L; 63L; 64L; 128L; 134L; 198L ] "owned"
            Expect.equal (List.filter ring.CanWatchFrom [ 100L .. 195L ]) [ 128L; 129L; 134L; 135L ] "starts of watches"
            Expect.all revisions (fun revision -> StagedRevisionScheme().OwnsRevision revision) "an ordinary table"
            Expect.equal (ring.ToClientRevision 134L, ring.ToClientRevision 198L, staged.ToClientRevision 64L) (128L, 198L, 64L) "shown"
            Expect.equal (ring.ToStoredRevision 128L, ring.ToStoredRevision 198L, staged.ToStoredRevision 0L) (134L, 198L, 0L) "stored")

let tests = TestList([ testList "a release command" (encoding @ applying); numbers ], Normal)
