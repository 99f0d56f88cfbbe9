/// G14: how appliers share the thread pool, and who waits for them.
module Regatta.Tables.Tests.ApplierTests

open System
open System.Collections.Concurrent
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Core
open Regatta.Core.Codecs
open Regatta.RaftLog.Engines
open Regatta.Tables.Apply
open Regatta.Tables.State
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupRuns

let private entryCount = 8L

/// Commits entries of 100 kB.
let private fill (log: GroupFixture) =
    task {
        do! await (log.UpdateTerm 1L)

        for _ in 1L .. entryCount do
            let writer = EntryWriter()
            writer.Append(PutCommand(GroupCalls.bytes "k", ReadOnlyMemory(Array.zeroCreate 100_000), false))
            let! _ = awaitResult (log.AppendAsLeader(1L, writer.ToPayload().ToArray()))
            ()

        let! _ = awaitResult (log.Commit entryCount)
        ()
    }

/// Applies one entry in each batch.
let private applierOf (log: GroupFixture) (storage: IGroupStorage) (waitForRoom: unit -> Task) =
    let views = RevisionViewRequests storage.Store

    Applier(
        log.Entries,
        storage,
        log.Progress,
        views,
        log.FailStop,
        "t",
        Guid.Empty,
        1L,
        ignore,
        WaitForMemtableRoom = Func<Task> waitForRoom
    )

/// Runs the applier's first turn on a thread that is not the pool's.
let private runTurn (applier: IThreadPoolWorkItem) =
    Task.Factory.StartNew(applier.Execute, CancellationToken.None, TaskCreationOptions.LongRunning, TaskScheduler.Default)

let private waitForAll (log: GroupFixture) = await (log.Progress.WaitForIndexAsync(entryCount, CancellationToken.None).AsTask())

let tests =
    testList
        "applier"
        [ taskCase "an applier gives up its thread after 256 KiB, and applies the rest without being scheduled again"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use log = new GroupFixture(directory.Path)
                  do! fill log
                  let isOnPool = ConcurrentQueue()
                  use state = new MemoryState(Disk(), OnWritten = fun _ -> isOnPool.Enqueue Thread.CurrentThread.IsThreadPoolThread)
                  let applier = applierOf log state (fun () -> Task.CompletedTask)
                  do! await (runTurn applier)
                  do! waitForAll log
                  applier.Stop()
                  Expect.sequenceEqual isOnPool [ for index in 1L .. entryCount -> index > 3L ] "which entries a later turn applied"
              }

          taskCase "an applier that waits for room in the memtables holds no thread, and continues when there is room"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use log = new GroupFixture(directory.Path)
                  do! fill log
                  use state = new MemoryState(Disk())
                  let room = TaskCompletionSource()
                  let applier = applierOf log state (fun () -> room.Task)
                  do! await (runTurn applier)
                  Expect.equal log.Progress.Index 0L "applied without room"
                  room.SetResult()
                  do! waitForAll log
                  applier.Stop()
              }

          taskCase "cancelling a wait for a revision leaves the other waits for it and for later ones"
          <| fun () ->
              task {
                  let progress = AppliedProgress(0L, 0L)
                  use source = new CancellationTokenSource()
                  let wait revision token = progress.WaitForRevisionAsync(revision, token).AsTask()
                  let later, first = wait 2L CancellationToken.None, wait 1L CancellationToken.None
                  let cancelled, last = wait 1L source.Token, wait 1L CancellationToken.None
                  source.Cancel()
                  progress.Advance(1L, 1L)
                  do! await (Task.WhenAll(first, last))
                  let! _ = awaitResult (Task.WhenAny [ cancelled ])
                  Expect.equal (cancelled.IsCanceled, later.IsCompleted) (true, false) "the cancelled wait, and the later one"
                  progress.Advance(2L, 2L)
                  do! await later
              } ]
