module Regatta.Tables.Tests.GroupHostTests

open System
open System.Collections.Immutable
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Core
open Regatta.RaftLog
open Regatta.RaftLog.Engines
open Regatta.Tables.Hosting
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.NodeGroups

let private basics =
    testList
        "groups of a node"
        [ taskCase "an acknowledged put is applied and has its own revision"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use node = new Node(directory.Path)
                  let! group = node.Start 10001L

                  for i in 1..20 do
                      let! revision = put group $"key{i}" $"value{i}"
                      Expect.equal revision (int64 i) "revision"
                      Expect.equal (get group $"key{i}") (Some($"value{i}", int64 i)) "visible at once"

                  let! confirmed = barrier group
                  Expect.isTrue confirmed.Succeeded "the only member leads"
                  Expect.equal group.LeaderNodeId 1L "leader"
                  Expect.isGreaterThan group.Term 0L "term"
              }

          taskCase "a duplicate batch that arrives after a purge is purged again"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use node = new Node(directory.Path)
                  let! group = node.Start 10001L
                  let secret, purges = Secrets.create "duplicate", node.Host.Purges
                  let leak: TableCommand = PutCommand(ReadOnlyMemory "key"B, ReadOnlyMemory(Text.Encoding.ASCII.GetBytes secret), false)
                  let batch = ReplicatedBatch(Incarnation(history, 10001L), 0L, ImmutableArray.Create leak)

                  for _ in 1..2 do
                      let! _ = group.ProposeAsync(batch, CancellationToken.None)
                      let! _ = put group "key" "harmless"
                      Expect.isNonEmpty (Secrets.filesWith secret directory.Path) "files with the secret"

                      while not (purges.GetPurgedRevision 10001L).HasValue do
                          do! await (purges.PurgeAsync(10001L, 2L, CancellationToken.None))

                      Expect.isEmpty (Secrets.filesWith secret directory.Path) "files with the secret"
              }

          taskCase "after a restart all data exists, in a new term"
          <| fun () ->
              task {
                  use directory = new TempDirectory()

                  let! before =
                      task {
                          use node = new Node(directory.Path)
                          let! group = node.Start 10001L

                          for i in 1..50 do
                              let! _ = put group $"key{i % 7}" $"value{i}"
                              ()

                          return group.Status
                      }

                  use node = new Node(directory.Path)
                  Expect.sequenceEqual node.Host.GroupsOnDisk [ 10001L ] "found on disk"
                  let! group = node.Start 10001L
                  let applied = group.Status.Applied
                  Expect.equal (applied.Revision, applied.Chain) (before.Applied.Revision, before.Applied.Chain) "the same state"
                  Expect.equal (get group "key1") (Some("value50", 50L)) "the last value"
                  Expect.isGreaterThan group.Term before.Term "a new life is a new term"
                  let! revision = put group "next" "one"
                  Expect.equal revision 51L "revisions go on"
              }

          taskCase "maintenance merges the files of a table that is flushed after every put"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let everyPut = GroupOptions(FlushThresholdBytes = 1L)
                  use node = new Node(directory.Path, GroupHostOptions(Log = smallLog, Groups = everyPut))
                  let! group = node.Start 10001L

                  for i in 100..139 do
                      let! _ = put group $"key{i}" "value"
                      do! await (node.Host.MaintainAsync())

                  Expect.equal group.Status.FlushedIndex group.Status.LastIndex "all is flushed"
                  let files = Directory.GetFiles(directory.PathOf "tables", "*.sst", SearchOption.AllDirectories)
                  Expect.isLessThan files.Length 40 "data files; without merges two for each put"
              }

          taskCase "LeaderChanged is raised when a group that has elected this node can be found"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use node = new Node(directory.Path)
                  let led = TaskCompletionSource<int64>(TaskCreationOptions.RunContinuationsAsynchronously)

                  node.Host.add_LeaderChanged (fun id ->
                      match node.Host.TryGet id with
                      | true, NonNull group when group.LeaderNodeId = 1L -> led.TrySetResult id |> ignore
                      | _ -> ())

                  let! _ = node.Start 10001L
                  let! id = awaitResult led.Task
                  Expect.equal id 10001L "the group"
              }

          taskCase "a dropped group and its directory are deleted"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use node = new Node(directory.Path)
                  let! first = node.Start 10001L
                  let! second = node.Start 10002L
                  let! _ = put first "a" "1"
                  let! _ = put second "b" "2"
                  do! await (node.Host.DropAsync(10001L, CancellationToken.None).AsTask())
                  do! await (node.Host.DropAsync(10001L, CancellationToken.None).AsTask())
                  Expect.sequenceEqual node.Host.GroupsOnDisk [ 10002L ] "what is left"
                  Expect.equal (Seq.length node.Host.Groups.Slots) 1 "the host remembers nothing of the dropped group"
                  Expect.isFalse (Directory.Exists(directory.PathOf "tables/10001")) "the directory is gone"
                  let! outcome = propose first "a" "2"
                  Expect.equal outcome.Failure GroupFailure.Stopped "the old handle says so"
                  Expect.equal (get second "b") (Some("2", 1L)) "the other one goes on"
              } ]

let private many =
    testList
        "a hundred groups"
        [ taskCase "share the log and its syncs, and lose nothing in a crash"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let ids = [| for number in 1L .. 100L -> 10000L + number |]
                  let rounds = Scale.pick 2 50

                  do!
                      task {
                          use node = new Node(directory.Path)
                          let! groups = Task.WhenAll [| for id in ids -> node.Start id |]
                          let before = node.Host.Context.Log.GroupCommitCount

                          for round in 1..rounds do
                              let! revisions = Task.WhenAll [| for group in groups -> put group "key" $"{group.GroupId}/{round}" |]
                              Expect.allEqual revisions (int64 round) "each table counts for itself"

                          let synced = node.Host.Context.Log.GroupCommitCount - before
                          // How many fewer is the disk's affair; LogStoreTests has what waits go together.
                          Expect.isLessThan synced (int64 (rounds * 100)) "fewer syncs than puts"
                          crash node
                      }

                  use node = new Node(directory.Path)
                  Expect.sequenceEqual node.Host.GroupsOnDisk ids "all are found"
                  let! groups = Task.WhenAll [| for id in ids -> node.Start id |]

                  for group in groups do
                      Expect.equal (get group "key") (Some($"{group.GroupId}/{rounds}", int64 rounds)) "the last value"
              } ]

let tests = testList "GroupHost" [ basics; many ]
