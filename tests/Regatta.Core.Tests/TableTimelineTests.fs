/// The judge of a client's position, against whole histories and against a plain statement of its rules.
module Regatta.Core.Tests.TableTimelineTests

open System
open System.Collections.Immutable
open Expecto
open FsCheck.FSharp
open Regatta.Core
open Regatta.Testing

let private table = Incarnation(Guid.Empty, 1L)
let private jump = HistoryBreak.MinTargetRevision

/// A state of a table. No two have the same Id.
type private Commit = { Id: int; Revision: int64; Epoch: int64; IsBreak: bool }

/// Writes, and then a break that loses some of them.
type private Era = { Writes: int; Lost: int; IsPromotion: bool }

let private eras =
    Gen.map3 (fun writes lost isPromotion -> { Writes = writes; Lost = lost; IsPromotion = isPromotion })
    <| Gen.choose (0, 3)
    <| Gen.choose (0, 2)
    <| Gen.elements [ true; true; false ]

/// Returns the history that has survived, newest first, and the commits that were lost.
let private play (eras: Era list) =
    let mutable lastId = 0

    let mutable kept = [ { Id = 0; Revision = 0L; Epoch = 0L; IsBreak = false } ]
    let mutable lost = []

    for index, era in List.indexed eras do
        for _ in 1 .. era.Writes do
            lastId <- lastId + 1
            kept <- { kept.Head with Id = lastId; Revision = kept.Head.Revision + 1L; IsBreak = false } :: kept

        for count in 1 .. era.Lost do
            lastId <- lastId + 1

            lost <-
                { kept.Head with
                    Id = lastId
                    Revision = kept.Head.Revision + int64 count
                    IsBreak = false }
                :: lost

        lastId <- lastId + 1
        let epoch = if era.IsPromotion then int64 index + 1L else kept.Head.Epoch
        kept <- { Id = lastId; Revision = int64 (index + 1) * jump; Epoch = epoch; IsBreak = true } :: kept

    kept, lost

let private chainOf (commit: Commit) = ChainHash(UInt128.op_Implicit (uint64 commit.Id))

/// A skipped revision has the hash of its break.
let private changelogOf (history: Commit list) (oldest: int64) =
    { new IChainHashReader with
        member _.ReadChainHash revision =
            let commit = history |> List.findBack (fun commit -> commit.Revision >= revision)
            ChainHashLookup(revision >= oldest, chainOf commit, oldest) }

let private timelineOf (history: Commit list) =
    let breaks =
        [ for newer, older in List.pairwise history do
              if newer.IsBreak then newer, older ]

    let latest =
        match breaks with
        | [] -> HistoryBreak()
        | [ newer, older ] -> HistoryBreak(newer.Revision, older.Revision, 0L)
        | (newer, older) :: (earlier, _) :: _ -> HistoryBreak(newer.Revision, older.Revision, earlier.Revision)

    let promotions =
        [ for newer, older in List.rev breaks do
              if newer.Epoch > older.Epoch then PromotionMark(newer.Epoch, newer.Revision) ]

    TableTimeline(table, history.Head.Epoch, history.Head.Revision, latest, Promotions = ImmutableArray.CreateRange promotions)

let private positionsOf (commit: Commit) =
    [ ClientPosition commit.Revision
      ClientPosition(commit.Revision, Epoch = Nullable commit.Epoch)
      ClientPosition(commit.Revision, Epoch = Nullable commit.Epoch, Incarnation = Nullable table, Chain = Nullable(chainOf commit)) ]

let private judge (timeline: TableTimeline) changelog (position: ClientPosition) = timeline.Judge(&position, changelog)
let private histories = Gen.choose (0, 4) |> Gen.bind (fun count -> Gen.listOfLength count eras)

/// When a session must start over, as three separate rules.
let private mustRestart (timeline: TableTimeline) changelog (epoch: int64) (revision: int64) =
    let promotions = List.ofSeq timeline.Promotions

    let mayContain =
        match promotions |> List.tryFind (fun promotion -> promotion.Rank > epoch) with
        | _ when epoch > 0L && not (promotions |> List.exists (fun promotion -> promotion.Rank = epoch)) -> false
        | Some next when next.ClockRevision > 0L -> revision < max next.ClockRevision jump
        | _ -> true

    let isAtOrAfterBreak = timeline.Break.Revision > 0L && revision >= timeline.Break.Revision
    let isOutranked = not timeline.IsIncomplete && epoch < timeline.ForcedEpoch && (isAtOrAfterBreak || not mayContain)
    let isFromLostTable = revision > 0L && revision < timeline.Break.Revision && revision < timeline.FirstRevision
    isOutranked || isFromLostTable || timeline.Break.HasSkipped(revision, changelog) <> Nullable false

let private anySession =
    let revisions =
        Gen.map2 (fun era offset -> max 0L (int64 era * jump + int64 offset)) (Gen.choose (0, 5)) (Gen.choose (-2, 5))

    Gen.zip3 histories (Gen.zip (Gen.choose64 (0L, 4L)) revisions) (Gen.zip3 revisions revisions (Gen.elements [ false; false; true ]))

let tests =
    testList
        "a table's timeline"
        [ testCase "finds each position of the surviving history present, and each lost one discarded" (fun () ->
              Property.check "histories" 500 histories (fun _ -> Seq.empty) (fun eras ->
                  let kept, lost = play eras
                  let judge = judge (timelineOf kept) (changelogOf kept 0L)
                  Expect.all (List.collect positionsOf kept) (fun position -> judge position = PositionVerdict.Present) "kept"
                  Expect.all (List.collect positionsOf lost) (fun position -> judge position = PositionVerdict.Discarded) "lost"))

          testCase "finds the positions of a copy that is ahead of this one ahead" (fun () ->
              Property.check "lag" 300 histories (fun _ -> Seq.empty) (fun eras ->
                  let kept, _ = play eras

                  for lag in 1 .. kept.Length - 1 do
                      let newer, own = List.splitAt lag kept
                      let judge = judge (timelineOf own) (changelogOf own 0L)
                      Expect.all (List.collect positionsOf newer) (fun position -> judge position = PositionVerdict.Ahead) "newer"))

          testCase "discards a session of a known epoch if it is outranked, in a lost table, or may have been skipped" (fun () ->
              Property.check
                  "sessions"
                  5_000
                  anySession
                  (fun _ -> Seq.empty)
                  (fun (eras, (epoch, revision), (first, oldest, isIncomplete)) ->
                      let kept, _ = play eras
                      let whole = timelineOf kept

                      let timeline =
                          TableTimeline(
                              table,
                              whole.ForcedEpoch,
                              whole.Revision,
                              whole.Break,
                              Promotions = whole.Promotions,
                              FirstRevision = first,
                              IsIncomplete = isIncomplete
                          )

                      let changelog = changelogOf kept oldest
                      let verdict = judge timeline changelog (ClientPosition(revision, Epoch = Nullable epoch))
                      let expected = epoch <= timeline.ForcedEpoch && mustRestart timeline changelog epoch revision
                      Expect.equal (verdict = PositionVerdict.Discarded) expected $"the verdict is {verdict}"))

          testCase "tells another table, and another history with the same revision, from its own" (fun () ->
              let kept, _ = play [ { Writes = 2; Lost = 0; IsPromotion = true } ]
              let judge = judge (timelineOf kept) (changelogOf kept 0L)

              Expect.equal
                  (judge (ClientPosition(1L, Incarnation = Nullable(Incarnation(Guid.Empty, 2L)))))
                  PositionVerdict.OtherTable
                  "table"

              Expect.equal (judge (ClientPosition(1L, Chain = Nullable(ChainHash UInt128.MaxValue)))) PositionVerdict.Discarded "history")

          testCase "keeps a bare revision only from before the first break" (fun () ->
              let kept, _ = play (List.replicate 2 { Writes = 1; Lost = 0; IsPromotion = true })
              let hasKept (position: ClientPosition) = (timelineOf kept).HasKept(&position, changelogOf kept 0L)
              let positions = [ ClientPosition 1L; ClientPosition(jump + 1L); ClientPosition(jump + 1L, Epoch = Nullable 1L) ]
              Expect.equal (List.map hasKept positions) [ true; false; true ] "kept") ]
