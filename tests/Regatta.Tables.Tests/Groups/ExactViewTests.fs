/// Tests of views of a table at exactly the same revision on all nodes.
module Regatta.Tables.Tests.ExactViewTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Core
open Regatta.Tables
open Regatta.Tables.Groups
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.GroupRuns
open Regatta.Tables.Tests.InMemorySite

/// What a view shows: revision, chain and content.
[<NoComparison>]
type private ViewState = { Revision: int64; Chain: ChainHash; Content: TableHash }

let private openAt (group: ITableGroup) revision = group.OpenViewAsync(revision, CancellationToken.None).AsTask()

/// None: the table has passed the moment.
let private stateAt group revision =
    task {
        match! awaitResult (openAt group revision) with
        | null -> return None
        | view ->
            use view = view

            return
                Some
                    { Revision = view.View.Revision
                      Chain = view.Chain
                      Content = TableHash.Of(view.View, CancellationToken.None) }
    }

/// Many callers on one group, so that entries hold several commands each and the applier takes several entries at a time.
let private startWriters (group: ITableGroup) count (stop: CancellationToken) =
    Task.WhenAll
        [| for writer in 1..count ->
               Task.Run<unit>(fun () ->
                   task {
                       while not stop.IsCancellationRequested do
                           let! _ = put group $"key{writer}" "x"
                           ()
                   }) |]

/// Writes one entry after the other while the applier is held in the first one: then it finds all the others at once.
let private committedAtOnce (run: GroupRun) (group: TableGroup) count =
    task {
        use held = new ManualResetEventSlim()
        let committed = new SemaphoreSlim(0)
        let schedule = nonNull group.Log.OnCommit
        let first = group.Log.CommitIndex
        run.State.OnWritten <- fun _ -> held.Wait()

        group.Log.OnCommit <-
            fun () ->
                schedule.Invoke()
                committed.Release() |> ignore

        let writing = ResizeArray<Task<int64>>()

        try
            for number in 1..count do
                writing.Add(put group "key" "x")

                while group.Log.CommitIndex < first + int64 number do
                    let! _ = awaitResult (committed.WaitAsync testTimeout)
                    ()
        finally
            held.Set()

        let! _ = awaitResult (Task.WhenAll writing)
        group.Log.OnCommit <- schedule
        run.State.OnWritten <- ignore
    }

let private alone =
    testList
        "a group"
        [ taskCase "a view has the requested revision, however many entries are waiting to be applied"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use run = new GroupRun(directory.Path, Disk())
                  let! group = run.Start()
                  let requested = [ 3L; 2L; 5L; 3L ]
                  let views = requested |> List.map (stateAt group)
                  do! committedAtOnce run group 6
                  let! seen = Task.WhenAll views
                  Expect.equal [ for view in seen -> view |> Option.map _.Revision ] (requested |> List.map Some) "the moments"
                  Expect.equal seen[0] seen[3] "the same for all who ask for it"
                  Expect.equal group.Reader.Revision 6L "nothing is left out"
              }

          taskCase "a revision within an entry gives a view at the entry's end"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use run = new GroupRun(directory.Path, Disk())
                  let! group = run.Start()
                  use _ = run.Gate.OpenAtEnd()
                  let middle = stateAt group 5L
                  run.Gate.Close()
                  // One command goes alone, and those that wait for it are the second entry.
                  let first = put group "key" "x"
                  do! await run.Gate.Reached
                  let others = [ for _ in 1..9 -> put group "key" "x" ]
                  run.Gate.Open()
                  let! _ = awaitResult first
                  let! revisions = awaitResult (Task.WhenAll others)
                  Expect.equal (Array.max revisions) 10L "the second entry's last revision"
                  let! middle = middle
                  Expect.equal (middle |> Option.map _.Revision) (Some 10L) "where it ends"
                  let! now = stateAt group 10L
                  Expect.equal now middle "which is the newest still"
              }

          taskCase "a past revision is refused, and the newest one is not"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use run = new GroupRun(directory.Path, Disk())
                  let! group = run.Start()
                  let! empty = stateAt group 0L
                  Expect.equal (empty |> Option.map _.Revision) (Some 0L) "before the first write"
                  let! _ = put group "a" "1"
                  let! _ = put group "a" "2"
                  let! past = stateAt group 1L
                  Expect.isNone past "revision 1"
                  let! now = stateAt group 2L
                  Expect.equal (now |> Option.map _.Chain) (Some group.Status.Applied.Chain) "revision 2"
              }

          taskCase "a cancelled request ends, and its view is not opened"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use run = new GroupRun(directory.Path, Disk())
                  let! group = run.Start()
                  use source = new CancellationTokenSource()
                  let never = group.OpenViewAsync(2L, source.Token).AsTask()
                  let other = openAt group 2L
                  source.Cancel()
                  do! awaitCompletion never
                  Expect.isTrue never.IsCanceled "cancelled"
                  let before = run.State.Rows.OpenHandles
                  let! _ = put group "a" "1"
                  let! _ = put group "a" "2"
                  let! view = awaitResult other
                  Expect.equal (run.State.Rows.OpenHandles - before) 1 "one view for the one who waits"
                  view |> Option.ofObj |> Option.iter (fun view -> (view :> IDisposable).Dispose())
                  Expect.equal run.State.Rows.OpenHandles before "and none when it is released"
              }

          taskCase "waiting requests end when the group stops"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use run = new GroupRun(directory.Path, Disk())
                  let! group = run.Start()
                  let waiting = openAt group 99L
                  do! await (group.DisposeAsync().AsTask())
                  let! reason = failure waiting
                  Expect.isTrue (reason :? TableClosedException) $"{reason}"
                  let! late = failure (openAt group 99L)
                  Expect.isTrue (late :? TableClosedException) $"who comes later: {late}"
              } ]

let private together =
    testList
        "a site"
        [ taskCase "during writes all nodes open views with the same revision, history and content"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  // Slow at applying, one node finds many entries at a time, and comes to the moment last.
                  let slow = ref 0L
                  let applied node _ _ = if node = slow.Value then Thread.Sleep 3
                  use site = new Site(directory.Path, 3, [ 7L ], fastOptions, { noObserver with Applied = applied })
                  do! site.Start()
                  let! leader = site.WaitForLeader(7L, site.Ids)
                  slow.Value <- site.Ids |> List.find (fun id -> id <> leader)
                  use stop = new CancellationTokenSource()
                  let writing = startWriters (site.Node(leader).Group 7L) 20 stop.Token
                  let between = ResizeArray<int64>()

                  let targetCount = Regatta.Testing.Scale.pick 20 500
                  let mutable tries = 0
                  let mutable ahead = 507L

                  while between.Count < targetCount && tries < 10 * targetCount do
                      tries <- tries + 1
                      let newest = site.Nodes |> List.map (fun node -> (node.Group 7L).Reader.Revision) |> List.max
                      // Far enough ahead that all nodes get the request before; not a multiple of the number of writers, which sometimes
                      // write in step.
                      let requestedRevision = newest + ahead
                      let! seen = Task.WhenAll [| for node in site.Nodes -> stateAt (node.Group 7L) requestedRevision |]

                      match Array.choose id seen with
                      | [| first; _; _ |] as all ->
                          Expect.isGreaterThanOrEqual first.Revision requestedRevision "not before"
                          Expect.allEqual all first "one moment"
                          between.Add(first.Revision - requestedRevision)
                      | _ -> ahead <- 2L * ahead + 7L

                  stop.Cancel()
                  let! _ = awaitResult writing
                  Expect.equal between.Count targetCount $"all nodes were asked in time, in {tries} tries"
                  Expect.isGreaterThan (Seq.max between) 0L "some entry had more than one command, or this shows little"
              } ]

let tests = testList "exact views" [ alone; together ]
