/// Tests of when a table is flushed and its log compacted.
module Regatta.Tables.Tests.TableGroupFlushTests

open System
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.RaftLog.Engines
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.GroupRuns

let private cutting =
    testList
        "flush and compaction"
        [ taskCase "a table is flushed when its unflushed log is large, and the log is compacted to the flushed index"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let disk = Disk()
                  let options = GroupOptions(FlushThresholdBytes = 200_000L)
                  use run = new GroupRun(directory.Path, disk, options, FakeTimeProvider(), WriteGate())
                  let! group = run.Start()

                  for i in 1..10 do
                      let! _ = put group $"key{i}" (String('x', 10_000))
                      ()

                  do! await (group.MaintainAsync())
                  Expect.equal disk.FlushCount 0 "not enough"
                  Expect.equal group.Status.FirstIndex 1L "the log is whole"

                  for i in 1..20 do
                      let! _ = put group $"key{i}" (String('x', 10_000))
                      ()

                  do! await (group.MaintainAsync())
                  Expect.equal disk.FlushCount 1 "flushed"
                  Expect.equal (appliedOf disk.State).Revision 30L "all of it"
                  // The first entry is the leader's own.
                  Expect.equal (group.Status.FirstIndex, group.Status.FlushedIndex) (32L, 31L) "the log is cut"
                  Expect.equal group.Status.LogBytes 0L "and empty"
              }

          taskCase "a table with many deleted records in memory is flushed at once"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let disk = Disk()
                  use run = new GroupRun(directory.Path, disk, GroupOptions(), FakeTimeProvider(), WriteGate())
                  let! group = run.Start()
                  let! _ = put group "a" "1"
                  do! await (group.MaintainAsync())
                  Expect.equal disk.FlushCount 0 "nothing is deleted"
                  run.State.ManyDeletions <- true
                  do! await (group.MaintainAsync())
                  Expect.equal disk.FlushCount 1 "reads are slow until then"
              }

          taskCase "an idle table is flushed once after a time"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let disk = Disk()
                  let time = FakeTimeProvider()
                  let options = GroupOptions(MaxUnflushedAge = TimeSpan.FromMinutes 5.)
                  use run = new GroupRun(directory.Path, disk, options, time, WriteGate())
                  let! group = run.Start()
                  let! _ = put group "a" "1"
                  do! await (group.MaintainAsync())
                  time.Advance(TimeSpan.FromMinutes 4.)
                  do! await (group.MaintainAsync())
                  Expect.equal disk.FlushCount 0 "not yet"
                  time.Advance(TimeSpan.FromMinutes 2.)
                  do! await (group.MaintainAsync())
                  Expect.equal disk.FlushCount 1 "after its time"
                  time.Advance(TimeSpan.FromHours 1.)
                  do! await (group.MaintainAsync())
                  Expect.equal disk.FlushCount 1 "there is nothing new"
              }

          taskCase "after a flush by RocksDB the log is compacted up to its index, and not further"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let disk = Disk()
                  use run = new GroupRun(directory.Path, disk, GroupOptions(FlushThresholdBytes = 65_536L), FakeTimeProvider(), WriteGate())
                  let! group = run.Start()

                  for i in 1..5 do
                      let! _ = put group "a" $"{i}"
                      ()

                  disk.State <- run.State.Rows.State

                  for i in 6..9 do
                      let! _ = put group "a" $"{i}"
                      ()

                  do! await (group.MaintainAsync())
                  Expect.equal disk.FlushCount 0 "it was not ours"
                  Expect.equal group.Status.FirstIndex 7L "cut below what is on disk"
              }

          taskCase "a clean stop flushes, so that the next start has nothing to replay"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let disk = Disk()

                  do!
                      task {
                          use run = new GroupRun(directory.Path, disk)
                          let! group = run.Start()
                          let! _ = put group "a" "1"
                          ()
                      }

                  Expect.equal (disk.FlushCount, (appliedOf disk.State).Revision) (1, 1L) "flushed"
              } ]

let tests = testList "TableGroup" [ cutting ]
