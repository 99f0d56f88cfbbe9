/// Tests of the outcomes that callers get after failures.
module Regatta.Tables.Tests.TableGroupFailureTests

open System
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.RaftLog
open Regatta.RaftLog.Engines
open Regatta.RaftLog.Log
open Regatta.Raft.DotNext
open Regatta.Testing.Tables
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.GroupRuns

let private failing =
    testList
        "failing"
        [ taskCase "after a failed sync nothing is acknowledged, all callers get an error, and the next start has all acknowledged writes"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let disk = Disk()

                  do!
                      task {
                          use run = new GroupRun(directory.Path, disk)
                          let! group = run.Start()
                          let! _ = put group "a" "1"
                          run.Gate.Close()
                          let inLog = propose group "b" "2"
                          do! await run.Gate.Reached
                          let waiting = [ for i in 1..10 -> propose group $"c{i}" "3" ]
                          let confirming = barrier group
                          let revision = group.WaitForRevisionAsync(9L, CancellationToken.None).AsTask()
                          let view = group.OpenViewAsync(9L, CancellationToken.None).AsTask()
                          run.Gate.Fail(IOException "the disk is gone")
                          let! cause = awaitResult run.FailStop.Failure
                          Expect.stringContains cause "the disk is gone" "the cause"
                          let! outcome = inLog
                          Expect.equal outcome.Failure GroupFailure.Unknown "it was handed to the log"

                          for call in waiting do
                              let! outcome = call
                              Expect.equal outcome.Failure GroupFailure.Stopped "it was not"

                          let! outcome = confirming
                          Expect.equal outcome.Failure GroupFailure.Stopped "no barrier"
                          let! end' = failure revision
                          Expect.isTrue (end' :? Regatta.Core.TableClosedException) $"no revision comes any more: {end'}"
                          let! end' = failure view
                          Expect.isTrue (end' :? Regatta.Core.TableClosedException) $"and no view: {end'}"
                          let! outcome = propose group "d" "4"
                          Expect.equal outcome.Failure GroupFailure.Stopped "nothing is taken"
                          Expect.equal (get group "b") None "nothing of it is visible"
                          disk.State <- (MemoryTableStore incarnation).State
                      }

                  use run = new GroupRun(directory.Path, disk)
                  let! group = run.Start()
                  Expect.equal (get group "a") (Some("1", 1L)) "what was acknowledged"
                  Expect.equal group.Reader.Revision 1L "and nothing else"
              }

          taskCase "a table that cannot be written stops the node, and its callers get an unknown outcome"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use run = new GroupRun(directory.Path, Disk())
                  let! group = run.Start()
                  let! _ = put group "a" "1"
                  run.State.WriteFailure <- Some(IOException "no room in the table")
                  let! outcome = propose group "b" "2"
                  Expect.equal outcome.Failure GroupFailure.Unknown "in the log, not applied"
                  let! cause = awaitResult run.FailStop.Failure
                  Expect.stringContains cause "no room in the table" "the cause"
                  Expect.stringContains cause "'table'" "names the table"
                  Expect.equal group.Reader.Revision 1L "readers see what was applied"
              }

          taskCase "a failure in the background of a table's database stops the node"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use run = new GroupRun(directory.Path, Disk())
                  let! group = run.Start()
                  run.State.Error <- "compaction failed"
                  do! await (group.MaintainAsync())
                  let! cause = awaitResult run.FailStop.Failure
                  Expect.stringContains cause "compaction failed" "the cause"
              }

          taskCase "below the low-water mark writes are refused and reads are served, and writes resume automatically"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use run = new GroupRun(directory.Path, Disk())
                  let! group = run.Start()
                  let! _ = put group "a" "1"
                  run.FreeBytes <- 999L
                  let! outcome = propose group "b" "2"
                  Expect.equal outcome.Failure GroupFailure.DiskFull "refused"
                  let! confirmed = barrier group
                  Expect.isTrue confirmed.Succeeded "reads"
                  Expect.equal (get group "a") (Some("1", 1L)) "reads"
                  run.FreeBytes <- 1050L
                  let! outcome = propose group "b" "2"
                  Expect.equal outcome.Failure GroupFailure.DiskFull "not at the very mark: it would flap"
                  run.FreeBytes <- 1100L
                  let! revision = put group "b" "2"
                  Expect.equal revision 2L "resumed"
              }

          taskCase "a leader that does not commit synced entries is reported after a while"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use failStop = new FailStop()
                  use store = openStore (directory.PathOf "log") failStop None
                  let entries = EntryLog(store, 7L)
                  entries.Open nothingApplied
                  let! _ = entries.SetTermAsync(fun hardState -> HardState(1L, hardState.Vote, 0L, 0L))
                  let time = FakeTimeProvider()
                  let watch = ReplicationStallDetector(entries, TimeSpan.FromSeconds 10., time)
                  Expect.isFalse (watch.IsStalled 0L) "nothing to commit"
                  let index = entries.Append(LogRecord.Create(1L, false, ReadOnlySpan [| 1uy |]), null)
                  do! await (entries.GetSyncTask index)
                  Expect.isFalse (watch.IsStalled 1L) "just synced"

                  for round in 2L .. 5L do
                      time.Advance(TimeSpan.FromSeconds 9.)
                      Expect.isFalse (watch.IsStalled round) "others are asked, and may lack a lot"

                  time.Advance(TimeSpan.FromSeconds 9.)
                  Expect.isFalse (watch.IsStalled 5L) "not yet"
                  time.Advance(TimeSpan.FromSeconds 2.)
                  Expect.isTrue (watch.IsStalled 5L) "for 11 seconds nobody has been asked, and nobody commits it"
                  let! _ = entries.CommitAsync(index, CancellationToken.None)
                  Expect.isFalse (watch.IsStalled 5L) "committed"
              }

          taskCase "a group whose loop has failed reports it, and blocks no caller"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let time = FakeTimeProvider()
                  use run = new GroupRun(directory.Path, Disk(), GroupOptions(Engine = DotNextEngine.Instance), time, WriteGate())
                  let! group = run.Start()
                  let! _ = put group "a" "1"
                  // DotNext's loop ends when the commit of an entry throws, and nothing tells.
                  let onCommit = nonNull group.Log.OnCommit
                  let died = TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)

                  group.Log.OnCommit <-
                      fun () ->
                          died.SetResult()
                          raise (InvalidOperationException "a bug")

                  group.Log.Append(LogRecord.Create(group.Term, false, ReadOnlySpan [||]), null) |> ignore
                  use source = new CancellationTokenSource()
                  let confirming = group.ReadBarrierAsync(source.Token).AsTask()
                  do! await died.Task
                  source.Cancel()
                  let! _ = awaitResult confirming
                  group.Log.OnCommit <- onCommit
                  onCommit.Invoke()
                  run.Gate.Close()
                  let stuck = propose group "b" "2"
                  do! await run.Gate.Reached
                  run.Gate.Open()
                  do! await (group.Log.GetSyncTask 3L)
                  do! await (group.MaintainAsync())
                  time.Advance(TimeSpan.FromSeconds 5.)
                  do! await (group.MaintainAsync())
                  Expect.isNull group.Status.Fault "not yet"
                  Expect.isFalse stuck.IsCompleted "nobody commits it"
                  time.Advance(TimeSpan.FromSeconds 6.)
                  do! await (group.MaintainAsync())
                  let! outcome = stuck
                  Expect.equal outcome.Failure GroupFailure.Unknown "it is in the log"
                  Expect.isNotNull group.Status.Fault "the status says so"
                  let! outcome = propose group "c" "3"
                  Expect.equal outcome.Failure GroupFailure.NoLeader "nothing is taken any more"
                  let! confirmed = barrier group
                  Expect.equal confirmed.Failure GroupFailure.NoLeader "nor confirmed"
                  Expect.equal (get group "a") (Some("1", 1L)) "readers see what was applied"
              } ]

let private refusedStart engine =
    taskCase $"a start whose first write fails is refused, and leaves no files ({engine})"
    <| fun () ->
        task {
            use directory = new TempDirectory()
            use run = new GroupRun(directory.Path, Disk(), GroupOptions(Engine = engine), TimeProvider.System, WriteGate())
            run.Gate.Fail(IOException "read-only")
            let mutable message = ""

            try
                let! _ = run.Start()
                ()
            with e ->
                message <- e.Message

            Expect.stringContains message "read-only" "the cause"
            let! _ = awaitResult run.FailStop.Failure
            let scratch = Directory.CreateDirectory(directory.PathOf "scratch")
            Expect.isEmpty (scratch.GetDirectories()) "no shell is left"
        }

let tests = testList "TableGroup" [ failing; refusedStart ConsensusEngine.Raft; refusedStart DotNextEngine.Instance ]
