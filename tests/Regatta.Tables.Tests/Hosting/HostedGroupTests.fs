/// Tests of requests during the replacement of a group.
module Regatta.Tables.Tests.HostedGroupTests

open System
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Tables.Groups
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.GroupRuns
open Regatta.Tables.Tests.HostedSite

/// A group that has stopped, and whose successor comes, as `createSuccessor` says, when the test lets it; the test is given the exchange,
/// too.
let private replacedOr
    (failed: exn -> unit)
    (createSuccessor: GroupRun -> Task<TableGroup>)
    (test: RestartableGroup -> Task -> (unit -> unit) -> Task<unit>)
    =
    task {
        use directory = new TempDirectory()
        use run = new GroupRun(directory.Path, Disk())
        let! first = run.Start()
        let hosted = RestartableGroup first
        let stopped = TaskCompletionSource TaskCreationOptions.RunContinuationsAsynchronously
        let resume = TaskCompletionSource TaskCreationOptions.RunContinuationsAsynchronously

        let swap =
            hosted.RestartAsync(
                (fun () ->
                    task {
                        stopped.SetResult()
                        do! resume.Task
                        return! createSuccessor run
                    }),
                failed
            )

        do! await stopped.Task
        do! test hosted swap resume.SetResult
    }

let private replaced createSuccessor test () = replacedOr (fun cause -> failtest $"{cause}") createSuccessor test

let tests =
    testList
        "a group that is replaced"
        [ taskCase "reads and writes that arrive meanwhile are served by the new one"
          <| replaced _.Start() (fun hosted swap resume ->
              task {
                  let reading = hosted.ReadBarrierAsync(CancellationToken.None).AsTask()
                  let viewing = hosted.OpenViewAsync(1L, CancellationToken.None).AsTask()
                  let writing = put hosted "key" "value"
                  resume ()
                  do! await swap
                  let! read = awaitResult reading
                  Expect.isTrue read.Succeeded $"the barrier: {read.Reason}"
                  let! _ = awaitResult writing
                  Expect.equal hosted.Reader.Revision 1L "the write is there, once"
                  use! view = awaitResult viewing
                  Expect.equal (view |> Option.ofObj |> Option.map _.View.Revision) (Some 1L) "the view of it"
              })

          taskCase "waiting calls end as closed if the restart fails, after the cause was reported"
          <| fun () ->
              let waiting = TaskCompletionSource<Task>()
              let mutable reported = []
              // Long enough for a waiting call to complete, if it does.
              let failed (cause: exn) =
                  reported <- (cause.Message, (waiting.Task.Result :> IAsyncResult).AsyncWaitHandle.WaitOne 200) :: reported

              replacedOr failed (fun _ -> task { return raise (IOException "the files cannot be opened") }) (fun hosted swap resume ->
                  task {
                      let waits = hosted.WaitForRevisionAsync(1L, CancellationToken.None).AsTask()
                      waiting.SetResult waits
                      resume ()
                      let! cause = failure swap
                      Expect.stringContains cause.Message "cannot be opened" "who replaces it"
                      let! end' = failure waits
                      Expect.isTrue (end' :? Regatta.Core.TableClosedException) $"who waits: {end'}"
                      Expect.equal reported [ cause.Message, false ] "who has to see to it is told before"
                  })

          taskCase "reports a failed disk to waiting callers, also to late ones"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use site = new HostedSite(directory.Path)
                  do! site.Start 7L
                  let! first = awaitResult (site.StartGroup(1L, 7L))
                  let waits = first.WaitForRevisionAsync(100L, CancellationToken.None).AsTask()
                  site.Node(1L).Host.Context.FailStop.Trigger "the disk is gone"
                  let! end' = failure waits
                  Expect.stringContains end'.Message "the disk is gone" "of a group that was there"
                  let! second = awaitResult (site.StartGroup(1L, 8L))
                  let! end' = failure (second.WaitForRevisionAsync(100L, CancellationToken.None).AsTask())
                  Expect.stringContains end'.Message "the disk is gone" "of one that came"
              } ]
