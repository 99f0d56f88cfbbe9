/// No table takes revisions faster than the clock to which history breaks jump.
module Regatta.Tables.Tests.RevisionPaceTests

open System
open System.Collections.Generic
open System.Threading
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.Core
open Regatta.RaftLog.Engines
open Regatta.Tables
open Regatta.Tables.Proposals

let private now = DateTimeOffset(2027, 1, 1, 0, 0, 0, TimeSpan.Zero)
let private clock = RevisionClock.RevisionAt now
let private write = DummyCommand() :> TableCommand

/// The revisions that a table takes in a second, if it gets so many commands each millisecond and commits take no time.
let private revisionsPerSecond (start: DateTimeOffset) (first: int64) (command: TableCommand) (count: int) =
    let time, runs = FakeTimeProvider start, Queue<IThreadPoolWorkItem>()
    let revisionCount = ref 0L

    let commit (batch: ProposalBatch) =
        revisionCount.Value <-
            revisionCount.Value
            + int64 (batch.Proposals.Length * (if command :? ReleaseCommand then StagedRevisionScheme.RevisionStride else 1))

        batch.OnApplied()
        Task.CompletedTask

    let options = GroupOptions(MaxEntryCommands = count)
    let revision () = first + revisionCount.Value

    let batcher =
        ProposalBatcher(
            options,
            time,
            LogAdmission time,
            revision,
            (fun _ batch -> commit batch),
            (fun _ -> Nullable()),
            ignore,
            (fun run -> runs.Enqueue run)
        )

    for _ in 1..1000 do
        for _ in 1..count do
            batcher.ProposeAsync(command, CancellationToken.None) |> ignore

        while runs.Count > 0 do
            runs.Dequeue().Execute()

        time.Advance(TimeSpan.FromMilliseconds 1.)

    revisionCount.Value

let tests =
    testList
        "revision pace"
        [ for subject, start, first, command, count in
              [ "a table after a history break", now, clock, write, 120
                "a table that is ahead of the clock", now, 2L * clock, write, 120
                "a table on a node whose clock was never set", DateTimeOffset.UnixEpoch, clock, write, 120
                "a ring", now, clock, ReleaseCommand(Incarnation(Guid.Empty, 1L), 2L, 66L, StagedRevisionScheme(1, 1L, 1L)), 2 ] do
              testCase $"{subject} takes revisions at half the rate of the clock" (fun () ->
                  let revisionCount = revisionsPerSecond start first command count
                  Expect.isLessThan (abs (revisionCount - RevisionClock.RevisionsPerSecond / 2L)) 1000L $"it took {revisionCount}")

          for subject, start, first in
              [ "a table that is two minutes behind the clock", now, clock - 2L * RevisionClock.MaxSkewRevisions
                "a table without a history break", DateTimeOffset.UnixEpoch, 1L ] do
              testCase $"{subject} never waits" (fun () -> Expect.equal (revisionsPerSecond start first write 120) 120_000L "revisions") ]
