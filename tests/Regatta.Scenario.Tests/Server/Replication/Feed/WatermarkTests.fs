/// Watermarks as deltas, without nodes.
module Regatta.Scenario.Tests.WatermarkTests

open System
open Expecto
open Google.Protobuf
open Regatta.Api.RemoteSites
open Regatta.Server.Replication.Feed
open Regatta.Testing

/// A table's revision, and the time of its watermark.
type private Tables = Map<int64, int64 * int64>

let private applyRound (round: WatermarkRound) (tables: Tables) =
    let watermarks = ResizeArray<CollectedWatermark>()

    for table, (revision, time) in Map.toList tables do
        watermarks.Add(CollectedWatermark(string table, table, revision, Unchecked.defaultof<Regatta.Core.ChainHash>, time))

    round.Next(watermarks, false)

let private neverTooFresh =
    testCase "deltas add up to the sender's watermarks, and never to fresher ones, when tables change, stall, come and go" (fun () ->
        let random = Random Seed.current
        let sent, received = WatermarkDeltaTracker(), FreshnessWatermarkTracker()
        let mutable round = WatermarkRound ByteString.Empty
        let mutable tables: Tables = Map.empty
        let mutable generation = -1L

        for step in 1L .. 5000L do
            let now = step * 200_000L

            for table in 1L .. 8L do
                match random.Next 100, tables.TryFind table with
                | 0, _ -> tables <- tables.Remove table
                | chance, _ when chance < 10 -> tables <- tables.Add(table, (step, now))
                | chance, Some(revision, _) when chance < 60 -> tables <- tables.Add(table, (revision, now - random.NextInt64 100_000L))
                | _ -> ()

            round <- applyRound round tables

            // A stream skips rounds.
            if random.Next 3 = 0 then
                let probe = ReceivedWatermarkProbe(uint64 step, now, round)

                received.Apply(
                    if round.TableSetGeneration = generation then
                        sent.NextDelta probe
                    else
                        sent.ReselectTables(probe, fun name -> name <> "8")
                )

                generation <- round.TableSetGeneration
                let rows = List.ofSeq (received.ToProbeResponse().Tables)
                let context = $"seed {Seed.current}, step {step}"
                Expect.equal (set [ for row in rows -> int64 row.Incarnation ]) (set (tables.Remove 8L).Keys) context

                for row in rows do
                    let revision, time = tables[int64 row.Incarnation]
                    let excess = int64 row.AgeUs - (now - time)
                    Expect.equal (int64 row.Revision) revision context
                    Expect.isTrue (0L <= excess && excess <= 1_000_000L) $"{context}: the age is too high by {excess}")

let private stuck =
    testCase "a table without a leader is named once, and does not age the other 199" (fun () ->
        let sent = WatermarkDeltaTracker()
        let at (now: int64) : Tables = Map [ for table in 1L .. 200L -> table, (1L, (if table = 7L then 0L else now)) ]
        let first = applyRound (WatermarkRound ByteString.Empty) (at 0L)
        Expect.equal (sent.ReselectTables(ReceivedWatermarkProbe(1UL, 0L, first), fun _ -> true).Changed.Count) 200 "at first"
        let second = applyRound first (at 1_000_000L)
        let named = Seq.exactlyOne (sent.NextDelta(ReceivedWatermarkProbe(2UL, 1_000_000L, second)).Changed)
        Expect.equal (named.Incarnation, named.HasTimeUs) (7UL, true) "the table with a time of its own"
        let third = sent.NextDelta(ReceivedWatermarkProbe(3UL, 2_000_000L, applyRound second (at 2_000_000L)))
        Expect.equal (third.Changed.Count, third.TimeUs) (0, 2_000_000L) "later")

let private pace =
    testCase "a node probes once a second after 30 idle seconds, also on a slow link, and at once after a read or a change" (fun () ->
        let now = ref 0L

        let clock =
            { new TimeProvider() with
                member _.TimestampFrequency = 1000L
                member _.GetTimestamp() = now.Value }

        let pace = Regatta.Server.Replication.Staleness.ProbePacer(TimeSpan.FromMilliseconds 200., clock)

        let isDueAfter (milliseconds: int64) revisions =
            now.Value <- now.Value + milliseconds
            pace.IsDue(false, revisions)

        let probesIn seconds revisions = List.sum [ for _ in 1 .. seconds * 5 -> if isDueAfter 200L revisions then 1 else 0 ]
        Expect.equal (probesIn 30 0L, probesIn 10 0L) (150, 10) "while nothing happens"
        Expect.isTrue (pace.IsDue(true, 0L)) "after a read"
        Expect.equal (probesIn 30 0L, probesIn 10 0L, probesIn 10 1L) (150, 10, 50) "idle again, until a change"
        Expect.isFalse (isDueAfter 30_000L 1L) "idle after fewer, slower probes")

let tests = testList "stream watermarks" [ neverTooFresh; stuck; pace ]
