/// Tests of starting and dropping groups, and of failures that stop a node.
module Regatta.Tables.Tests.GroupHostLifecycleTests

open System
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Logging.Abstractions
open Regatta.Core
open Regatta.RaftLog
open Regatta.RaftLog.Engines
open Regatta.RaftLog.Log
open Regatta.Storage.DataDirectory
open Regatta.Tables
open Regatta.Tables.Hosting
open Regatta.Storage
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.NodeGroups

/// Runs a node, writes one put to group 10001, and stops it cleanly.
let private runOnce (directory: TempDirectory) =
    task {
        use node = new Node(directory.Path)
        let! group = node.Start 10001L
        let! _ = put group "a" "1"
        ()
    }

/// Tables are only flushed when a test requests it.
let private lowMemoryOptions =
    GroupHostOptions(
        Log = smallLog,
        Storage = StorageOptions(WriteBufferBytes = (4L <<< 20)),
        MemtableCheckInterval = TimeSpan.FromHours 1.,
        MaintenanceInterval = TimeSpan.FromHours 1.
    )

/// Ten tables, two of them with more than there is room for.
let private fill (node: Node) =
    task {
        let! groups = Task.WhenAll [| for id in 10001L .. 10010L -> node.Start id |]
        let value = String('v', 60_000)

        for number, group in Array.indexed groups do
            for i in 1 .. (if number < 2 then 20 else 1) do
                let! _ = put group $"key{i}" value
                ()

        return groups
    }

let private lifecycle =
    testList
        "lifecycle"
        [ taskCase "starting a group twice, also concurrently, returns the same group"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use node = new Node(directory.Path)
                  let! groups = Task.WhenAll [| for _ in 1..8 -> node.Start 10001L |]
                  Expect.allEqual groups groups[0] "one group"
                  Expect.equal (node.Host.TryGet 10001L) (true, groups[0]) "found"
                  Expect.isFalse (fst (node.Host.TryGet 10002L)) "another is not"
              }

          taskCase "another incarnation of a table is refused, and the right one starts after it"
          <| fun () ->
              task {
                  use directory = new TempDirectory()

                  do! runOnce directory

                  use node = new Node(directory.Path)
                  let other = GroupSpec(10001L, "table", Incarnation(history, 99L))
                  let! cause = refusal (fun () -> node.Host.StartAsync(other, CancellationToken.None).AsTask())
                  Expect.isTrue (cause :? StorageRefusedException) $"{cause.GetType().Name}: {cause.Message}"
                  let! group = node.Start 10001L
                  Expect.equal (get group "a") (Some("1", 1L)) "the right one"
              }

          taskCase "a damaged table is refused by name, and the others are served"
          <| fun () ->
              task {
                  use directory = new TempDirectory()

                  do!
                      task {
                          use node = new Node(directory.Path)

                          for id in [ 10001L; 10002L ] do
                              let! group = node.Start id

                              for i in 1..100 do
                                  let! _ = put group $"key{i}" (String('x', 100))
                                  ()
                      }

                  let table = directory.PathOf "tables/10001/0"

                  for file in Directory.GetFiles(table, "*.sst") do
                      use stream = File.Open(file, FileMode.Open, FileAccess.ReadWrite)
                      stream.SetLength(stream.Length / 2L)

                  use node = new Node(directory.Path)
                  let! cause = refusal (fun () -> node.Start 10001L)
                  Expect.isTrue (cause :? InvalidDataException) $"{cause.GetType().Name}: {cause.Message}"
                  Expect.stringContains cause.Message table "names the directory"
                  let! other = node.Start 10002L
                  Expect.equal other.Reader.Revision 100L "the other one serves"
              }

          taskCase "a damaged log is refused when the node opens it"
          <| fun () ->
              task {
                  use directory = new TempDirectory()

                  do!
                      task {
                          use node = new Node(directory.Path)
                          let! group = node.Start 10001L

                          for i in 1..100 do
                              let! _ = put group $"key{i}" (String('x', 100))
                              ()
                      }

                  let log = directory.PathOf "log"
                  let file = Directory.GetFiles(log, "*.log") |> Array.maxBy (fun file -> FileInfo(file).Length)

                  do
                      use stream = File.Open(file, FileMode.Open, FileAccess.ReadWrite)
                      stream.Position <- stream.Length / 2L
                      stream.Write(ReadOnlySpan [| 1uy; 2uy; 3uy; 4uy |])

                  let! cause = refusal (fun () -> Task.Run(fun () -> new Node(directory.Path)))
                  Expect.isTrue (cause :? InvalidDataException) $"{cause.GetType().Name}: {cause.Message}"
                  Expect.stringContains cause.Message log "names the directory"
              }

          taskCase "a log without its seal is created again at the first start, and refused at a later one"
          <| fun () ->
              task {
                  use path = new TempDirectory()
                  let options = GroupHostOptions(Log = smallLog)

                  let startWithHalfLog () =
                      task {
                          use directory = NodeDirectory.Open(path.Path, NodeRole.Leader, 1L, Nullable history)
                          do! StoredEntries.withStore directory.LogPath (fun _ -> Task.FromResult())
                          File.Delete(Path.Combine(directory.LogPath, "OPENED"))
                          Directory.GetFiles(directory.LogPath, "*.log") |> Array.iter File.Delete
                          let! host = GroupHost.OpenAsync(directory, options, NullLoggerFactory.Instance, TimeProvider.System)
                          do! host.DisposeAsync()
                      }

                  do! startWithHalfLog ()
                  let! cause = refusal (fun () -> startWithHalfLog ())
                  Expect.stringContains cause.Message "OPENED' is missing" "the later start"
              }

          taskCase "damage that is found in the running log stops a follower's only node, and its next start repairs it"
          <| fun () ->
              task {
                  Regatta.Testing.Needs.unix "changing an open file"
                  use path = new TempDirectory()
                  use directory = NodeDirectory.Open(path.Path, NodeRole.Follower, 1L, Nullable history)
                  directory.SetPromotedEpoch 0L
                  do! StoredEntries.withStore directory.LogPath (fun store -> StoredEntries.fill store 7L 4 100_000)
                  let following = GroupHostOptions(Log = smallLog, RecordUpstreamCatchUpNeeded = Action<int64 array> ignore)
                  let start () = GroupHost.OpenAsync(directory, following, NullLoggerFactory.Instance, TimeProvider.System)
                  use! host = start ()

                  using (File.OpenWrite(Array.exactlyOne (Directory.GetFiles(directory.LogPath, "*.sst")))) (fun file ->
                      file.Position <- 250_000L
                      file.Write(ReadOnlySpan "rotten"B))

                  Expect.throwsT<InvalidDataException> (fun () -> Seq.iter ignore (host.Context.Log.VerifyChecksumsInSteps())) "the check"
                  let! cause = awaitResult host.FatalFailure
                  Expect.stringContains cause "it then repairs the log" "why it stops"
                  do! host.DisposeAsync()
                  use! _repaired = start ()
                  Expect.sequenceEqual (directory.Repairs.GetRecent DateTimeOffset.UtcNow) [ "the Raft log" ] "the repairs"
              }

          taskCase "a drop that a crash interrupted is completed, and the group cannot be started"
          <| fun () ->
              task {
                  use directory = new TempDirectory()

                  do! runOnce directory

                  do!
                      task {
                          // The log is gone, the crash came before the directory went.
                          use failStop = new FailStop()
                          use log = openStore (directory.PathOf "log") failStop None
                          do! await (log.DropAsync 10001L)
                      }

                  use node = new Node(directory.Path)
                  Expect.sequenceEqual node.Host.GroupsOnDisk [ 10001L ] "it is still seen"
                  let! cause = refusal (fun () -> node.Start 10001L)
                  Expect.stringContains cause.Message "already at" "the state does not start without its log"
                  do! await (node.Host.DropAsync(10001L, CancellationToken.None).AsTask())
                  Expect.isEmpty node.Host.GroupsOnDisk "completed"
              }

          taskCase "a snapshot that was fetched for a group is deleted when the group is dropped after a restart"
          <| fun () ->
              task {
                  use directory = new TempDirectory()

                  do!
                      task {
                          use _ = new Node(directory.Path)
                          ()
                      }

                  for fetched in [ "10001"; "10002.staged" ] do
                      let parts = Directory.CreateDirectory(directory.PathOf $"snapshots/{fetched}/parts")
                      File.WriteAllText(Path.Combine(parts.FullName, "000001.sst"), "a part")

                  use node = new Node(directory.Path)
                  Expect.sequenceEqual node.Host.GroupsOnDisk [ 10001L; 10002L ] "found"

                  for group in [ 10001L; 10002L ] do
                      do! await (node.Host.DropAsync(group, CancellationToken.None).AsTask())

                  Expect.isEmpty node.Host.GroupsOnDisk "dropped"
                  Expect.isEmpty (Directory.GetFileSystemEntries(directory.PathOf "snapshots")) "and gone"
              }

          taskCase "a lost state is rebuilt from the log, unless the log was compacted"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let eager = GroupHostOptions(Log = smallLog, Groups = GroupOptions(FlushThresholdBytes = 1L))

                  do!
                      task {
                          use node = new Node(directory.Path)
                          let! group = node.Start 10001L

                          for i in 1..10 do
                              let! _ = put group $"key{i}" "value"
                              ()
                      }

                  Directory.Delete(directory.PathOf "tables/10001", true)

                  do!
                      task {
                          use node = new Node(directory.Path, eager)
                          let! group = node.Start 10001L
                          Expect.equal group.Reader.Revision 10L "all of it, from the log"
                          do! await (node.Host.MaintainAsync())
                          Expect.equal group.Status.FirstIndex (group.Status.LastIndex + 1L) "now the log is cut"
                      }

                  Directory.Delete(directory.PathOf "tables/10001", true)
                  use node = new Node(directory.Path)
                  let! cause = refusal (fun () -> node.Start 10001L)
                  Expect.isTrue (cause :? InvalidDataException) $"{cause.GetType().Name}: {cause.Message}"
                  Expect.stringContains cause.Message "is missing" "half of a table is not served as the table"
              }

          taskCase "when memtables use too much memory, the largest ones are flushed and the others are not"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use node = new Node(directory.Path, lowMemoryOptions)
                  let! groups = fill node
                  do! await (node.Host.Maintenance.FlushMemtablesAsync())
                  let flushed = [ for group in groups -> group.Status.FlushedIndex > 1L ]
                  Expect.isTrue (List.exists id (List.take 2 flushed)) "a full table is flushed"
                  Expect.equal (List.skip 2 flushed) (List.replicate 8 false) "tables with little in them are not"
                  let again = [ for group in groups -> group.Status.FlushedIndex ]
                  do! await (node.Host.Maintenance.FlushMemtablesAsync())
                  Expect.equal [ for group in groups -> group.Status.FlushedIndex ] again "once there is room nothing is flushed"
              }

          taskCase "a node that must stop does not wait for free memtable memory"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use node = new Node(directory.Path, lowMemoryOptions)
                  let! groups = fill node
                  crash node
                  do! await (Task.Run<unit>(fun () -> task { do! node.Host.Maintenance.FlushMemtablesAsync() }))
                  Expect.all groups (fun group -> group.Status.FlushedIndex <= 1L) "nothing is flushed once the node has failed"
              }

          taskCase "below the low-water mark of the real disk writes are refused"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use node = new Node(directory.Path, GroupHostOptions(Log = smallLog, LowWaterBytes = Int64.MaxValue / 2L))
                  let! group = node.Start 10001L
                  let! outcome = propose group "a" "1"
                  Expect.equal outcome.Failure GroupFailure.DiskFull "refused"
                  Expect.stringContains (nonNull outcome.Reason) "free" "says why"
              }

          taskCase "a node that must stop logs it once, and its groups refuse writes"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use node = new Node(directory.Path)
                  let! group = node.Start 10001L
                  Expect.isFalse node.Host.FatalFailure.IsCompleted "all is well"
                  crash node
                  let! cause = awaitResult node.Host.FatalFailure
                  Expect.stringContains cause "a test crashes the node" "the cause"
                  let! outcome = propose group "a" "1"
                  Expect.equal outcome.Failure GroupFailure.Stopped "nothing is taken"
              } ]

let tests = testList "GroupHost" [ lifecycle ]
