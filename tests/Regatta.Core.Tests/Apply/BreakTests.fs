/// Tests of history breaks: their revisions, and when a table accepts them.
module Regatta.Core.Tests.BreakTests

open System
open Expecto
open Regatta.Core
open Regatta.Core.Changes
open Regatta.Core.Tests.Build

let private margin = 100_000_000L

let private clock =
    testCase "a break is above an earlier one that it knows nothing of, and above the known revision at any time" (fun () ->
        let above knownRevision (time: DateTimeOffset) = HistoryBreak.ChooseRevision(knownRevision, time, 0L)
        let now = DateTimeOffset(2026, 12, 27, 0, 0, 0, TimeSpan.Zero)
        let first = above 14L now
        let missed = above (first + 5L) (now.AddSeconds 1.)
        Expect.isGreaterThan (above (first + 3L) (now.AddSeconds 2.)) (missed + 50_000L) "a site that has missed the second break"
        Expect.isGreaterThan (above first now) (first + 1L) "at the same time"
        Expect.isGreaterThanOrEqual (above first (now.AddDays -1.)) (first + margin) "with a clock that is behind"
        Expect.isGreaterThanOrEqual (above 14L DateTimeOffset.UnixEpoch) margin "with a clock that was never set"
        Expect.isLessThan (above first DateTimeOffset.MaxValue) (1L <<< 53) "with a clock that is far ahead")

let private digits =
    testCase "a break has at most 14 digits until 2057, which Lua's JSON keeps" (fun () ->
        let late = DateTimeOffset(2057, 1, 1, 0, 0, 0, TimeSpan.Zero)
        Expect.isLessThan (HistoryBreak.ChooseRevision(14L, late, 0L)) (pown 10L 14) "the revision")

let private margins =
    testCase "the margins of repeated breaks do not add up, because each break waits for the clock" (fun () ->
        let next (knownRevision, now: DateTimeOffset) _ =
            let revision = HistoryBreak.ChooseRevision(knownRevision, now, 0L)
            revision, now + HistoryBreak.GetProposalDelay(revision, now, 0L)

        let revision, now = List.fold next (14L, DateTimeOffset(2027, 1, 1, 0, 0, 0, TimeSpan.Zero)) [ 1..1000 ]
        Expect.equal revision (RevisionClock.RevisionAt now) "the last break")

let private skew =
    testCase "a break has the small margin and waits only while the revisions follow the clock with its offset" (fun () ->
        let now, offset = DateTimeOffset(2027, 1, 1, 0, 0, 0, TimeSpan.Zero), 500L
        let time = RevisionClock.RevisionAt now + offset

        for lead, added, milliseconds in
            [ -9_000L, 10_000L, 10.
              RevisionClock.MaxSkewRevisions, 10_000L, 100.
              RevisionClock.MaxSkewRevisions + 1L, margin, 0. ] do
            let revision = HistoryBreak.ChooseRevision(time + lead, now, offset)

            Expect.equal
                (revision - time - lead, HistoryBreak.GetProposalDelay(revision, now, offset).TotalMilliseconds)
                (added, milliseconds)
                $"{lead}"

        Expect.equal
            (List.filter RevisionClock.IsInRange [ DateTimeOffset.UnixEpoch; now; DateTimeOffset.MaxValue ])
            [ now ]
            "the clock runs")

let private skipped =
    testCase "a break skips the revisions between its ends, and an earlier one may have skipped any below it" (fun () ->
        let table =
            tableAfter
                [ BreakCommand(3L, SiteEpoch(), incarnation)
                  put "k" ""
                  BreakCommand(7L, SiteEpoch(), incarnation, PreviousBreakRevision = 3L) ]

        let latest = table.Applied.Break

        Expect.equal
            (List.filter latest.Skips [ 0L .. 8L ], List.filter latest.MaySkip [ 0L .. 8L ])
            ([ 5L; 6L ], [ 1L; 2L; 5L; 6L ])
            "skipped"

        let previous =
            [ for struct (_, _, record) in table.Memory.Changes 1L ->
                  Option.ofNullable (ChangeCodec.ReadPreviousRevision(ReadOnlySpan record)) ]

        Expect.equal previous [ Some 0L; None; Some 4L ] "the changelog names the revision before each break")

let private accepted =
    testCase "a follower site accepts a break only with a newer forced epoch, above its revision, and after its latest break" (fun () ->
        let current, forced = SiteEpoch(1L, remoteSite, remoteSite), SiteEpoch(2L, localSite, localSite)
        let table = TableUnderTest localSite
        table.ApplyOne(EpochCommand(current, incarnation)) |> ignore

        for command in
            [ BreakCommand(9L, current, incarnation)
              BreakCommand(9L, SiteEpoch(2L, localSite, remoteSite), incarnation)
              BreakCommand(1L, forced, incarnation)
              BreakCommand(9L, forced, incarnation, PreviousBreakRevision = 1L)
              BreakCommand(9L, forced, Incarnation(incarnation.History, 99L)) ] do
            Expect.equal (table.ApplyOne command) (ReplicatedResult(1L, false)) $"{command}"

        table.Apply [ BreakCommand(9L, forced, incarnation); BreakCommand(20L, current, incarnation, PreviousBreakRevision = 9L) ]
        |> ignore

        Expect.equal (table.Applied.Revision, table.Applied.Compacted, table.Applied.Epoch) (20L, 20L, forced) "the newer epoch stays")

let tests = testList "history breaks" [ clock; digits; margins; skew; skipped; accepted ]
