/// Tests of starting and stopping a group.
module Regatta.Tables.Tests.TableGroupLifecycleTests

open System
open System.Text
open Expecto
open Regatta.Core
open Regatta.RaftLog
open Regatta.Tables
open Regatta.Testing.Tables
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.GroupRuns

/// All records of a state.
let private rowsOf state =
    use view = (storeOf state :> ITableStore).OpenView()
    use cursor = view.Scan(KeyRange.From(ReadOnlyMemory [||]))
    let rows = ResizeArray()

    while cursor.MoveNext() do
        rows.Add(Encoding.UTF8.GetString cursor.Key, cursor.Header, Encoding.UTF8.GetString cursor.Value)

    List.ofSeq rows

let private replay =
    testList
        "start"
        [ taskCase "a table that lost its unflushed state has it again when the start completes"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let disk = Disk()

                  let! before =
                      task {
                          use run = new GroupRun(directory.Path, disk)
                          let! group = run.Start()

                          for i in 1..100 do
                              let! _ = put group $"key{i % 13}" $"value{i}"
                              ()

                          // A crash: the disk keeps what was flushed, which is nothing.
                          disk.State <- (MemoryTableStore incarnation).State
                          run.FailStop.Trigger "crash"
                          return run.State.Rows.State
                      }

                  use run = new GroupRun(directory.Path, disk)
                  let! group = run.Start()
                  Expect.equal (group.Reader.Revision) 100L "all revisions, before anybody asks"
                  Expect.equal (rowsOf run.State.Rows.State) (rowsOf before) "the same rows"
                  Expect.equal (appliedOf run.State.Rows.State).Chain (appliedOf before).Chain "the same history"
              }

          taskCase "a single-node group is leader when its start completes"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use run = new GroupRun(directory.Path, Disk())
                  let! group = run.Start()
                  Expect.equal group.LeaderNodeId 1L "leader"
                  Expect.equal group.Term 1L "the first term"
                  let! outcome = barrier group
                  Expect.isTrue outcome.Succeeded "leadership"
              } ]

let private stopping =
    testList
        "stopping"
        [ taskCase "applies what is in the log and refuses the rest"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use run = new GroupRun(directory.Path, Disk())
                  let! group = run.Start()
                  run.Gate.Close()
                  let inLog = propose group "a" "1"
                  do! await run.Gate.Reached
                  let waiting = propose group "b" "2"
                  let stopping = group.DisposeAsync().AsTask()
                  let! refused = waiting
                  Expect.equal refused.Failure GroupFailure.Stopped "who waited outside the log"
                  Expect.isFalse stopping.IsCompleted "an entry is on its way"
                  run.Gate.Open()
                  do! await stopping
                  let! outcome = inLog
                  Expect.equal outcome.Failure GroupFailure.None $"what was in the log: {outcome.Reason}"
                  let! late = propose group "c" "3"
                  Expect.equal late.Failure GroupFailure.Stopped "who comes late"
                  let! confirmed = barrier group
                  Expect.equal confirmed.Failure GroupFailure.Stopped "no barrier"
                  do! await (group.DisposeAsync().AsTask())
              } ]

let tests = testList "TableGroup" [ replay; stopping ]
