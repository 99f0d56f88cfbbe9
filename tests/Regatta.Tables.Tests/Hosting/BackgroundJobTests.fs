/// Tests of the work that a node does only when something has happened.
module Regatta.Tables.Tests.BackgroundJobTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Logging.Abstractions
open Microsoft.Extensions.Time.Testing
open Regatta.Core
open Regatta.Storage.DataDirectory
open Regatta.Storage.Stores
open Regatta.Tables
open Regatta.Tables.Hosting
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.NodeGroups

let private second = TimeSpan.FromSeconds 1.

let private createJob (time: FakeTimeProvider) (work: CancellationToken -> Task<bool>) =
    new BackgroundJob(second, Func<_, _> work, time, NullLogger.Instance)

/// Number of runs in ten seconds after two calls of Schedule. The work gets the job and the number of its run.
let private countRuns (work: BackgroundJob -> int -> bool) =
    let time = FakeTimeProvider()
    let runs = ref 0
    let self = ref None

    let job =
        createJob time (fun _ ->
            runs.Value <- runs.Value + 1
            Task.FromResult(work (Option.get self.Value) runs.Value))

    self.Value <- Some job
    time.Advance(TimeSpan.FromHours 1.)
    Expect.equal runs.Value 0 "runs before it is scheduled"
    job.Schedule()
    job.Schedule()

    for _ in 1..10 do
        time.Advance second

    runs.Value

let tests =
    testList
        "background jobs"
        [ testCase "a job that is scheduled twice runs once" (fun () -> Expect.equal (countRuns (fun _ _ -> false)) 1 "runs")

          testCase "a job runs as long as it asks for it" (fun () -> Expect.equal (countRuns (fun _ run -> run < 3)) 3 "runs")

          testCase "a job that has failed runs again" (fun () ->
              Expect.equal (countRuns (fun _ run -> if run = 1 then failwith "a bug" else false)) 2 "runs")

          testCase "a job that is scheduled while it runs, runs again" (fun () ->
              let work (job: BackgroundJob) run =
                  if run = 1 then job.Schedule()
                  false

              Expect.equal (countRuns work) 2 "runs")

          taskCase "disposal cancels the run of a job and waits for it"
          <| fun () ->
              task {
                  let time = FakeTimeProvider()
                  let cancelled = TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)
                  let ended = TaskCompletionSource<bool>()

                  let job =
                      createJob time (fun token ->
                          token.Register(fun () -> cancelled.SetResult()) |> ignore
                          ended.Task)

                  job.Schedule()
                  time.Advance second
                  let disposed = job.DisposeAsync().AsTask()
                  do! await cancelled.Task
                  Expect.isFalse disposed.IsCompleted "the run has not ended"
                  ended.SetResult true
                  do! await disposed
              }

          taskCase "a table that has become idle is flushed, and its changelog is compacted by age"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use data = NodeDirectory.Open(directory.Path, NodeRole.Leader, 1L, Nullable history)
                  let time = FakeTimeProvider()
                  let limits = ChangelogLimits(Nullable(), Nullable(), TimeSpan.FromMinutes 20.)
                  let options = GroupHostOptions(Log = smallLog, Changelog = limits)
                  use! host = GroupHost.OpenAsync(data, options, NullLoggerFactory.Instance, time)
                  let! group = awaitResult (host.StartAsync(GroupSpec(7L, "t", Incarnation(history, 7L)), CancellationToken.None).AsTask())
                  let! _ = put group "a" "1"

                  let isDone () =
                      time.Advance second
                      let status = group.Status
                      status.FlushedIndex = status.LastIndex && status.OldestRevision = 0L

                  Expect.isTrue (SpinWait.SpinUntil(isDone, TimeSpan.FromMinutes 2.)) $"flushed and compacted: {group.Status}"
              } ]
