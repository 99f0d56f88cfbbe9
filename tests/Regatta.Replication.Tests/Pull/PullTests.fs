module Regatta.Replication.Tests.PullTests

open System
open System.Collections.Immutable
open System.Diagnostics
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Logging.Abstractions
open Microsoft.Extensions.Time.Testing
open Regatta.Core
open Regatta.Core.Codecs
open Regatta.Tables
open Regatta.Replication.Feed
open Regatta.Replication.Pull
open Regatta.Storage

let private history = Guid "0b35b0cd-d6cb-41fd-8eb0-1d1e4f7eb1d5"
let private incarnation = Incarnation(history, 7L)
let private put: TableCommand = PutCommand(ReadOnlyMemory "k"B, ReadOnlyMemory "v"B, false)
let private commands revisions = ImmutableArray.CreateRange(revisions |> Seq.map (fun revision -> RevisionedCommand(revision, put)))
let private batchOf before (commands: TableCommand list) = ReplicatedBatch(incarnation, before, ImmutableArray.CreateRange commands)
let private batch before = batchOf before [ put ]
let private releaseOf before after : TableCommand = ReleaseCommand(incarnation, before, after, StagedRevisionScheme())
let private breakTo revision : TableCommand = BreakCommand(revision, SiteEpoch(), incarnation)
let private putOf (key: byte array) size : TableCommand = PutCommand(ReadOnlyMemory key, ReadOnlyMemory(Array.zeroCreate size), false)
let private delete (prefix: byte array) : TableCommand = DeleteRangeCommand(KeyRange.WithPrefix(ReadOnlyMemory prefix), false, false)

/// What is left of a batch: the revision before it, and for each of its commands whether it changes something.
let private shape (batch: ReplicatedBatch | null) =
    batch
    |> Option.ofObj
    |> Option.map (fun batch -> batch.BaseRevision, [ for command in batch.Commands -> command = put ])

let private histories =
    let next revision gap revisions =
        let history = PulledBatchBuilder(incarnation, revision, gap)
        shape (history.NextBatch(commands revisions)), history.LastBatchedRevision

    let refuses revisions reason () =
        try
            next 5L 2 revisions |> ignore
            failtest $"%A{revisions} are taken"
        with :? InvalidDataException as e ->
            Expect.equal e.Message reason "why"

    [ testCase "a batch starts directly after the previous one" (fun () ->
          let history = PulledBatchBuilder(incarnation, 5L, 0)
          Expect.equal (shape (history.NextBatch(commands [ 6L; 7L ]))) (Some(5L, [ true; true ])) "the first"
          Expect.equal (shape (history.NextBatch(commands [ 8L ]))) (Some(7L, [ true ])) "the second")
      testCase "revisions that the table already has are skipped" (fun () ->
          Expect.equal (next 5L 0 [ 4L; 5L; 6L ]) (Some(5L, [ true ]), 6L) "one is new"
          Expect.equal (next 5L 0 [ 3L; 4L; 5L ]) (None, 5L) "none is new"
          Expect.equal (next 5L 0 []) (None, 5L) "there is none")
      testCase "missing revisions are filled with commands without effect" (fun () ->
          Expect.equal (next 5L 2 [ 8L; 9L ]) (Some(5L, [ false; false; true; true ]), 9L) "as many as may be")
      testCase
          "too many missing revisions are refused"
          (refuses [ 9L ] "the leader site left out 3 revisions after 5; at most 2 are allowed")
      testCase "a repeated revision is refused" (refuses [ 6L; 6L ] "the leader site sent revision 6 after revision 6")
      testCase
          "a repeated revision below the table's is refused"
          (refuses [ 4L; 4L; 6L ] "the leader site sent revision 4 after revision 4")
      testCase "descending revisions are refused" (refuses [ 7L; 6L ] "the leader site sent revision 6 after revision 7") ]

let private jumps =
    /// Gives one command to a table at revision 5. Returns the table's next revision, or why the command is refused.
    let receive revision (command: TableCommand) =
        let history = PulledBatchBuilder(incarnation, 5L, 0)

        try
            let batch = nonNull (history.NextBatch(ImmutableArray.Create(RevisionedCommand(revision, command))))
            Expect.equal (batch.BaseRevision, List.ofSeq batch.Commands) (5L, [ command ]) "the batch"
            Ok history.LastBatchedRevision
        with :? InvalidDataException as e ->
            Error e.Message

    [ testCase "a release skips revisions only if it starts at the table's revision and ends at its own" (fun () ->
          let refusal = Error "the leader site sent a release that does not follow revision 5"
          Expect.equal (receive 69L (releaseOf 5L 69L)) (Ok 69L) "one that follows"
          Expect.equal (receive 69L (releaseOf 4L 69L)) refusal "another start"
          Expect.equal (receive 69L (releaseOf 5L 70L)) refusal "another end")
      testCase "a history break skips revisions only up to its own, and at most to 2^53" (fun () ->
          let highest = 1L <<< 53
          Expect.equal (receive highest (breakTo highest)) (Ok highest) "the highest"
          Expect.isError (receive (highest + 1L) (breakTo (highest + 1L))) "a higher one"
          Expect.equal (receive 900L (breakTo 901L)) (Error "the leader site sent a history break to 901 as revision 900") "another end") ]

let private windows =
    let isCancelled (adding: Tasks.Task) = Expect.isTrue adding.IsCanceled "it is not taken"

    let windowOf bytes =
        let group = ScriptedGroup incarnation
        let failed = new CancellationTokenSource()
        let window = PulledChangeProposer(group, bytes, failed, CancellationToken.None)
        group, failed, (fun before -> window.AddAsync(batch before, failed.Token)), window

    let proposed (group: ScriptedGroup) =
        [ for command in group.Proposed -> (command :?> ReplicatedBatch).BaseRevision, (command :?> ReplicatedBatch).Commands.Length ]

    let size = EntryWriter.Measure(batch 0L)

    [ testCase "a waiting release is proposed only together with its retraction, even if the window is full" (fun () ->
          let group, _, add, window = windowOf 1L

          let release before = window.AddAsync(batchOf before [ releaseOf before (before + 64L) ], CancellationToken.None)

          Expect.all [ add 0L; release 1L ] _.IsCompletedSuccessfully "there is room"
          Expect.isGreaterThan (window.HoldUntilRevision 129L) 0L "held bytes"
          group.Apply 0
          Expect.equal (proposed group) [ 0L, 1 ] "before the retraction"
          Expect.isTrue (release 65L).IsCompletedSuccessfully "the retraction does not wait"
          Expect.equal (proposed group) [ 0L, 1; 1L, 2 ] "after it")
      testCase "a history break waits for the highest awaited revision, and counts as held until then" (fun () ->
          let group, _, _, window = windowOf 1_000_000L
          let first, second = batchOf 0L [ breakTo 100L ], batchOf 100L [ breakTo 200L ]
          Expect.equal (window.HoldUntilRevision 200L) 0L "held bytes of an empty buffer"
          window.AddAsync(first, CancellationToken.None) |> ignore
          Expect.equal (window.HoldUntilRevision 100L) (EntryWriter.Measure first) "held bytes"
          Expect.isEmpty (proposed group) "before the revision"
          window.AddAsync(second, CancellationToken.None) |> ignore
          Expect.equal (proposed group) [ 0L, 2 ] "at the revision"
          window.AddAsync(batchOf 200L [ breakTo 300L ], CancellationToken.None) |> ignore
          Expect.equal (window.HoldUntilRevision 300L) 0L "held bytes of a break that waits only for its turn")
      testCase "commands that arrive while a batch is proposed are in the next one" (fun () ->
          let group, _, add, window = windowOf 1_000_000L
          let adding = [ for before in 0L .. 3L -> add before ]
          Expect.all adding _.IsCompletedSuccessfully "there is room"
          Expect.equal (proposed group) [ 0L, 1 ] "the first one goes at once"
          group.Apply 0
          Expect.equal (proposed group) [ 0L, 1; 1L, 3 ] "the others when it is applied"
          let draining = window.DrainAsync()
          Expect.isFalse draining.IsCompleted "they are on their way"
          group.Apply 1
          Expect.isTrue draining.IsCompletedSuccessfully "nothing is"
          Expect.equal (group.Revision, window.FailureReason) (4L, null) "all are applied"
          add 4L |> ignore
          Expect.equal (proposed group) [ 0L, 1; 1L, 3; 4L, 1 ] "the next one goes at once again")
      testCase "a large range delete ends its entry, and small ones do not" (fun () ->
          let group, _, _, window = windowOf 1_000_000L
          group.AppliesAtOnce <- true
          // Each KiB of a value counts as a key.
          let large key = putOf key (11 <<< 20)

          for commands in [ [ large "a"B; large "b"B; put ]; [ delete "k"B; delete "a"B; delete "b"B; delete "c"B; put ] ] do
              window.AddAsync(batchOf group.Revision commands, CancellationToken.None) |> ignore

          Expect.equal (proposed group) [ 0L, 3; 3L, 2; 5L, 1; 6L, 2 ] "proposed"
          Expect.equal (group.Revision, window.FailureReason) (8L, null) "all are applied")
      testCase "range deletes above 10,000 keys split a batch, and its rest precedes the commands that arrive meanwhile" (fun () ->
          let group, _, add, window = windowOf 2_000_000L
          // The value counts as 1,000 keys.
          window.AddAsync(batchOf 0L [ putOf "a"B (999 <<< 10) ], CancellationToken.None) |> ignore
          group.Apply 0
          window.AddAsync(batchOf 1L (List.replicate 12 (delete "a"B)), CancellationToken.None) |> ignore
          add 13L |> ignore
          List.iter group.Apply [ 1; 2; 3 ]
          Expect.equal (proposed group) [ 0L, 1; 1L, 11; 12L, 1; 13L, 1 ] "proposed"
          Expect.equal (group.Revision, window.FailureReason) (14L, null) "all are applied")
      testCase "the puller waits until a batch is applied only if it exceeds both the limit and 64 KiB" (fun () ->
          let small, large = batchOf 0L [ putOf "a"B 1_000 ], batchOf 0L [ putOf "a"B 100_000 ]
          let largeSize = EntryWriter.Measure large

          for batch, limit, waits in [ small, 1L, false; large, largeSize, false; large, largeSize - 1L, true ] do
              let group, _, _, window = windowOf limit
              let adding = window.AddAsync(batch, CancellationToken.None)
              Expect.equal adding.IsCompleted (not waits) $"with a limit of {limit} bytes"
              group.Apply 0
              Expect.isTrue adding.IsCompletedSuccessfully "once it is applied")
      testCase "a traced write has a span from its proposal until it is applied" (fun () ->
          let group, _, _, window = windowOf 1_000_000L
          let trace = ActivityContext(ActivityTraceId.CreateRandom(), ActivitySpanId.CreateRandom(), ActivityTraceFlags.Recorded)
          let ended = ResizeArray<string>()

          use listener =
              new ActivityListener(
                  ShouldListenTo = (fun source -> source.Name = TracedWrites.SourceName),
                  Sample = SampleActivity(fun _ -> ActivitySamplingResult.AllData),
                  ActivityStopped = (fun span -> if span.TraceId = trace.TraceId then ended.Add span.OperationName)
              )

          ActivitySource.AddActivityListener listener
          // The process remembers the first trace of a revision, so each run needs its own table.
          let history = PulledBatchBuilder(Incarnation(Guid.NewGuid(), 7L), 0L, 0)
          let traced = history.NextBatch(ImmutableArray.Create(RevisionedCommand(1L, put, Trace = Nullable trace)))
          window.AddAsync(nonNull traced, CancellationToken.None) |> ignore
          Expect.isEmpty ended "ended spans during the proposal"
          group.Complete(0, ProposalOutcome.Applied(ReplicatedResult(1L, true)))
          Expect.sequenceEqual ended [ "replicate" ] "ended spans")
      testCase "the number of waiting commands is limited" (fun () ->
          let group, _, add, _ = windowOf (2L * size)
          let adding = [ for before in 0L .. 3L -> add before ]
          Expect.equal (adding |> List.map _.IsCompletedSuccessfully) [ true; true; true; false ] "two wait behind the first"
          group.Apply 0
          Expect.isTrue adding[3].IsCompletedSuccessfully "there is room again"
          Expect.equal (proposed group) [ 0L, 1; 1L, 2 ] "proposed")
      testCase "a batch above the limit waits alone" (fun () ->
          let group, _, add, _ = windowOf 1L
          let adding = [ for before in 0L .. 2L -> add before ]
          Expect.equal (adding |> List.map _.IsCompletedSuccessfully) [ true; true; false ] "one waits"
          group.Apply 0
          group.Apply 1
          Expect.equal (proposed group) [ 0L, 1; 1L, 1; 2L, 1 ] "proposed")
      testCase "after a failed batch no other one is proposed" (fun () ->
          let group, failed, add, window = windowOf size
          add 0L |> ignore
          add 1L |> ignore
          let waiting = add 2L
          group.Fail 0
          Expect.isTrue failed.IsCancellationRequested "the stream ends"
          isCancelled waiting
          isCancelled (add 2L)
          Expect.equal (proposed group) [ 0L, 1 ] "proposed"
          Expect.equal window.FailureReason "no leader" "the reason"
          Expect.isTrue (window.DrainAsync().IsCompletedSuccessfully) "nothing is on its way")
      testCase "a proposal that throws ends the stream with its message" (fun () ->
          let group, failed, add, window = windowOf 1_000_000L
          add 0L |> ignore
          group.Throw(0, IOException "the disk failed")
          Expect.isTrue failed.IsCancellationRequested "the stream ends"
          Expect.equal window.FailureReason "the disk failed" "the reason")
      testCase "after a skipped batch no other one is proposed, even if the table has reached its start by other means" (fun () ->
          let group, failed, add, window = windowOf 1_000_000L
          add 0L |> ignore
          add 1L |> ignore
          // Another puller's.
          (group :> ITableGroup).ProposeAsync(batch 0L, CancellationToken.None) |> ignore
          group.Apply 1
          group.Apply 0
          Expect.isTrue failed.IsCancellationRequested "the stream ends"

          Expect.equal (group.Revision, proposed group) (1L, [ 0L, 1; 0L, 1 ]) "the other puller's is applied, and nothing on top of it"

          Expect.stringContains (nonNull window.FailureReason) "revision 1, not at 0" "the reason") ]

/// A puller on a leader site that says this; the group, and what the puller says after a second.
let private pull compares streams check =
    let time = FakeTimeProvider()
    let group = ScriptedGroup(incarnation, AppliesAtOnce = true)
    let leader = ScriptedLeader streams

    let puller = TablePuller(group, "t", incarnation, compares, leader, PullOptions(), Random 1, time, NullLogger.Instance)

    use stop = new CancellationTokenSource()
    let running = puller.RunAsync stop.Token
    time.Advance(TimeSpan.FromSeconds 1.)
    check (group, leader, puller.Status)
    stop.Cancel()
    Expect.isTrue running.IsCompletedSuccessfully "it stops"

let private expectRefused compares item state () =
    pull compares [ [ item ] ] (fun (group, leader, status) ->
        Expect.isEmpty group.Proposed "proposed"
        Expect.isGreaterThan leader.OpenedCount 1 "the stream ends, and another one is asked for"
        Expect.equal status.State state "state"
        Expect.isNotEmpty status.Reason "reason"
        Expect.equal status.LeaderSiteRevision 0L "what another history has come to says nothing")

/// What a puller proposes for this item, and the lowest revision that it accepts of each snapshot. Its table is empty.
let private pullIntoEmpty (compacted: int64) (item: FeedItem) =
    let group, requested = ScriptedGroup(incarnation, AppliesAtOnce = true), ResizeArray()
    group.Store.CopyFrom(group.Store.State.At(AppliedState(0L, 0L, 0L, incarnation, ChainHash(), Compacted = compacted)))
    let leader = ScriptedLeader [ [ PulledItem(item, 9L, Nullable incarnation) ] ]

    let snapshots =
        { new ISnapshotSource with
            member _.DownloadAndStageAsync(_, _, _, minRevision, token) =
                requested.Add minRevision
                TaskCompletionSource<InstallCommand>().Task.WaitAsync token }

    let puller =
        TablePuller(group, "t", incarnation, true, leader, PullOptions(), Random 1, FakeTimeProvider(), NullLogger.Instance, snapshots)

    use stop = new CancellationTokenSource()
    let running = puller.RunAsync stop.Token
    stop.Cancel()
    running.GetAwaiter().GetResult()
    group.Proposed.Length, List.ofSeq requested

let private incarnations =
    let item revision (other: Incarnation) = PulledItem(FeedItem.Commands(commands [ revision ]), revision, Nullable other)
    let unnamed = PulledItem(FeedItem.Commands(commands [ 1L ]), 1L, Nullable())

    let isTaken compares item () =
        pull compares [ [ item ] ] (fun (group, _, status) ->
            Expect.equal (group.Revision, status.State) (1L, PullState.Following) "revision and state")

    [ testCase "messages with the table's incarnation are applied" (isTaken true (item 1L incarnation))
      testCase "messages without an incarnation are not applied" (expectRefused true unnamed PullState.Fenced)
      testCase "messages with another history are not applied" (expectRefused true (item 1L (Incarnation(Guid.Empty, 7L))) PullState.Fenced)
      testCase
          "messages with an earlier incarnation are not applied"
          (expectRefused true (item 1L (Incarnation(history, 6L))) PullState.Fenced)
      testCase
          "messages with a later incarnation are not applied, and the puller waits for the catalogue"
          (expectRefused true (item 1L (Incarnation(history, 8L))) PullState.CatchingUp)
      testCase "from a Go Regatta leader site, messages without an incarnation are applied" (isTaken false unnamed)
      testCase
          "from a Go Regatta leader site, messages with an incarnation are not applied"
          (expectRefused false (item 1L incarnation) PullState.Fenced)
      testCase "an erased table applies no changes, and asks for a snapshot that is at least as new as what it has erased" (fun () ->
          Expect.equal (pullIntoEmpty 5L (FeedItem.Commands(commands [ 1L ]))) (0, [ 5L ]) "an erased table"
          Expect.equal (pullIntoEmpty 0L (FeedItem.Commands(commands [ 1L ]))) (1, []) "a new table"
          Expect.equal (pullIntoEmpty 0L (FeedItem.UseSnapshot())) (0, [ 1L ]) "a new table that needs a snapshot")
      testCase "a fenced table asks for a snapshot once the leader site has compacted its revision" (fun () ->
          let answer (feedItem: FeedItem) = [ PulledItem(feedItem, 9L, Nullable incarnation) ]
          let forked = item 1L incarnation :: answer (FeedItem.Diverged incarnation)
          pull true [ forked ] (fun (_, _, status) -> Expect.equal status.State PullState.Fenced "before")

          pull true [ forked; answer (FeedItem.UseSnapshot()) ] (fun (_, _, status) ->
              Expect.equal status.State PullState.Snapshot "after"))
      testCase "a puller that stops says why, according to the leader site's answer" (fun () ->
          let answer (feedItem: FeedItem) = PulledItem(feedItem, 9L, Nullable incarnation)
          let first = item 1L incarnation

          for compares, stream, reason in
              [ true, [ answer (FeedItem.Diverged incarnation) ], "the table began as a copy"
                true, [ answer (FeedItem.Diverged(Incarnation(Guid.Empty, 7L))) ], "fenced"
                true, [ first; answer (FeedItem.Diverged incarnation) ], "fenced"
                true, [ answer (FeedItem.UseSnapshot()) ], "max-recv-message-size-bytes; this site cannot fetch"
                true, [ first; answer (FeedItem.UseSnapshot()) ], "no longer has revision 2"
                true, [ answer (FeedItem.UseSnapshot(Reason = "too large")) ], "cannot be applied here (too large)"
                true, [ answer (FeedItem.LeaderBehind()) ], "but the leader site only 9"
                false, [ PulledItem(FeedItem.LeaderBehind(), 0L, Nullable()) ], "it has lost data" ] do
              pull compares [ stream ] (fun (_, _, status) -> Expect.stringContains status.Reason reason "the reason"))
      testCase "the leader site's revision is the one of the current stream, also if it is lower than before" (fun () ->
          let endItem revision = PulledItem(FeedItem.CaughtUp(), revision, Nullable incarnation)

          pull true [ [ item 1L incarnation; endItem 9L ]; [ endItem 1L ] ] (fun (_, leader, status) ->
              Expect.equal leader.OpenedCount 2 "streams"
              Expect.equal (status.State, status.LeaderSiteRevision) (PullState.Following, 1L) "what the puller says")) ]

/// A follower that needs a snapshot, and a source that has it at once or fails.
let private withSnapshotNeeded (stage: unit -> Task<InstallCommand>) check =
    let time = FakeTimeProvider()
    let group = ScriptedGroup(incarnation)
    let leader = ScriptedLeader [ [ PulledItem(FeedItem.UseSnapshot(), 9L, Nullable incarnation) ] ]

    let states =
        { new ISnapshotSource with
            member _.DownloadAndStageAsync(_, _, _, _, _) = stage () }

    let puller = TablePuller(group, "t", incarnation, true, leader, PullOptions(), Random 1, time, NullLogger.Instance, states)

    use stop = new CancellationTokenSource()
    let running = puller.RunAsync stop.Token
    check (time, group, puller)
    stop.Cancel()
    group.FailAll()
    Expect.isTrue running.IsCompletedSuccessfully "it stops"

/// A follower that needs a snapshot of a ring. The leader site's streams report these compacted revisions, and each snapshot is as old as
/// it may be. Returns the revisions of the proposed snapshots.
let private snapshotsOfRing (compacted: int64 list) =
    let time, group = FakeTimeProvider(), ScriptedGroup incarnation
    let stream revision = [ PulledItem(FeedItem.UseSnapshot(), 999L, Nullable incarnation, CompactedRevision = revision, IsStaged = true) ]
    let leader = ScriptedLeader(List.map stream compacted)

    let states =
        { new ISnapshotSource with
            member _.DownloadAndStageAsync(_, _, _, minRevision, _) =
                Task.FromResult(InstallCommand(incarnation, minRevision, ChainHash(), UInt128.Zero)) }

    let options, random, log = PullOptions(), Random 1, NullLogger.Instance
    let puller = TablePuller(group, "t", incarnation, true, leader, options, random, time, log, states)
    use stop = new CancellationTokenSource()
    puller.RunAsync stop.Token |> ignore
    time.Advance(TimeSpan.FromSeconds 1.)
    stop.Cancel()
    group.FailAll()
    [ for command in group.Proposed -> (command :?> InstallCommand).Revision ]

let private rings =
    [ testCase "a snapshot is fetched again if a release was aborted during the transfer" (fun () ->
          Expect.equal (snapshotsOfRing [ 66L ]) [ 66L ] "without an abort"
          Expect.equal (snapshotsOfRing [ 66L; 194L ]) [ 194L ] "with one") ]

let private installations =
    [ testCase
          "an installation that the group refuses does not count as done: the puller reports the reason, and waits before the next try"
          (fun () ->
              let install () = Task.FromResult(InstallCommand(incarnation, 9L, ChainHash(), UInt128.Zero))

              withSnapshotNeeded install (fun (time, group, puller) ->
                  Expect.hasLength group.Proposed 1 "the installation"
                  group.Fail 0
                  Expect.hasLength group.Proposed 1 "not at once again"
                  Expect.equal puller.Status.State PullState.Snapshot "state"
                  Expect.stringContains puller.Status.Reason "cannot get one: no leader" "reason"
                  time.Advance(TimeSpan.FromSeconds 1.)
                  Expect.hasLength group.Proposed 2 "later"))

      testCase "a snapshot is not installed if the table has passed its revision during the transfer" (fun () ->
          let transfer = TaskCompletionSource<InstallCommand>()

          withSnapshotNeeded (fun () -> transfer.Task) (fun (_, group, puller) ->
              (group :> ITableGroup).ProposeAsync(batch 0L, CancellationToken.None) |> ignore
              group.Apply 0
              transfer.SetResult(InstallCommand(incarnation, 1L, ChainHash(), UInt128.Zero))
              Expect.hasLength group.Proposed 1 "only the table's own change"
              Expect.stringContains puller.Status.Reason "the table has changed since" "reason"))

      testCase
          "a snapshot that this node's disk cannot store does not end the puller: it reports the reason, and waits before the next try"
          (fun () ->
              let mutable tries = 0

              let damaged () =
                  tries <- tries + 1
                  Task.FromException<InstallCommand>(StorageCorruptionException "current is damaged")

              withSnapshotNeeded damaged (fun (time, group, puller) ->
                  Expect.equal tries 1 "not at once again"
                  Expect.equal (puller.Status.State, puller.Status.Reason) (PullState.Refused, "current is damaged") "state"
                  time.Advance(TimeSpan.FromSeconds 1.)
                  Expect.isGreaterThan tries 1 "later"
                  Expect.isEmpty group.Proposed "proposed")) ]

/// A follower that may change two keys in one revision gets two batches. Returns its revision, and the snapshots that it asks for.
let private pullAfter (earlier: TableCommand list) (canFetch: bool) (later: TableCommand list) =
    let time, group, requested = FakeTimeProvider(), ScriptedGroup(incarnation, AppliesAtOnce = true), ResizeArray()

    let first, second =
        earlier @ later
        |> List.mapi (fun index command -> RevisionedCommand(int64 index + 1L, command))
        |> List.splitAt earlier.Length

    let item (sent: RevisionedCommand list) = PulledItem(FeedItem.Commands(ImmutableArray.CreateRange sent), 9L, Nullable incarnation)
    let leader = ScriptedLeader [ [ item first; item second ] ]

    let source =
        { new ISnapshotSource with
            member _.DownloadAndStageAsync(_, _, _, minRevision, token) =
                requested.Add minRevision
                TaskCompletionSource<InstallCommand>().Task.WaitAsync token }

    let snapshots: ISnapshotSource | null = if canFetch then source else null
    let options = PullOptions(MaxKeysPerRevision = 2L)
    let puller = TablePuller(group, "t", incarnation, true, leader, options, Random 1, time, NullLogger.Instance, snapshots)
    use stop = new CancellationTokenSource()
    let running = puller.RunAsync stop.Token
    time.Advance(TimeSpan.FromSeconds 1.)
    stop.Cancel()
    running.GetAwaiter().GetResult()
    group.Revision, List.ofSeq requested

let private largeRevisions =
    let puts = [ for key in [ "a1"B; "a2"B; "a3"B ] -> putOf key 1 ]

    let leased (id: int64) : TableCommand =
        let put: TxnOp = TxnOp.Put(ReadOnlyMemory [| byte id |], ReadOnlyMemory.Empty, false, LeaseId = id, LeaseTtl = 5L)
        TxnCommand(ImmutableArray.Empty, ImmutableArray.Create put, ImmutableArray.Empty)

    [ testCase "a range delete with too many keys is not applied, and a snapshot is fetched" (fun () ->
          Expect.equal (pullAfter puts true [ put; delete "a"B; put ]) (4L, [ 5L ]) "revision and snapshots")
      testCase "a range delete is applied if the revisions before it leave few enough keys" (fun () ->
          Expect.equal (pullAfter puts true [ delete "a1"B; delete "a"B; put ]) (6L, []) "revision and snapshots")
      testCase "a range delete with too many keys is applied if the site cannot fetch a snapshot" (fun () ->
          Expect.equal (pullAfter puts false [ delete "a"B ]) (4L, []) "revision and snapshots")
      testCase "a key that a revision deletes by name counts more than one in a range" (fun () ->
          let removal: TxnOp = TxnOp.DeleteRange(KeyRange.Single(ReadOnlyMemory "a1"B), false, false)
          let named = TxnCommand(ImmutableArray.Empty, ImmutableArray.Create removal, ImmutableArray.Empty)
          Expect.equal (pullAfter puts true [ named ]) (3L, [ 4L ]) "revision and snapshots")
      testCase "a history break is replaced by a snapshot if the table has too many leases" (fun () ->
          Expect.equal (pullAfter (List.map leased [ 1L; 2L ]) true [ breakTo 3L ]) (3L, []) "two leases"
          Expect.equal (pullAfter (List.map leased [ 1L; 2L; 3L ]) true [ breakTo 4L ]) (3L, [ 4L ]) "three leases") ]

let tests =
    testList
        "pulling"
        [ testList "history" histories
          testList "jumps" jumps
          testList "rings" rings
          testList "window" windows
          testList "incarnations" incarnations
          testList "large revisions" largeRevisions
          testList "snapshots" installations ]
