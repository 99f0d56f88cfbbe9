/// Tests of quarantined groups: their data is kept completely, and is never used by another group.
module Regatta.Tables.Tests.QuarantineTests

open System
open System.IO
open System.Threading
open Expecto
open Regatta.RaftLog
open Regatta.RaftLog.Engines
open Regatta.Tables.Hosting
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.NodeGroups

let private quarantine (node: Node) = awaitResult (node.Host.QuarantineAsync(10001L, 0L, null, CancellationToken.None).AsTask())

/// A node that has crashed with 20 puts in group 10001, some of them flushed and compacted.
let private crashed (directory: TempDirectory) =
    task {
        use node = new Node(directory.Path, GroupHostOptions(Log = smallLog, Groups = GroupOptions(FlushThresholdBytes = 1L)))
        let! group = node.Start 10001L

        for i in 1..20 do
            let! _ = put group $"key{i}" $"value{i}"

            if i = 8 then do! await (node.Host.MaintainAsync())

        // The leader's first entry and eight puts.
        Expect.equal group.Status.FirstIndex 10L "the log begins behind what is flushed"
        crash node
    }

/// Opens the quarantined data as the only group of a separate node.
let private restoreQuarantined (quarantined: string) (target: string) =
    use empty =
        Regatta.Storage.DataDirectory.NodeDirectory.Open(target, Regatta.Storage.DataDirectory.NodeRole.Leader, 1L, Nullable history)

    Directory.Delete empty.LogPath
    Directory.Move(Path.Combine(quarantined, "log"), empty.LogPath)
    empty.GetTableCopies(10001L).Drop()
    Directory.Move(Path.Combine(quarantined, "states"), Path.Combine(empty.TablesPath, "10001"))

let private expectIntact (path: string) =
    task {
        use node = new Node(path)
        let! group = node.Start 10001L
        Expect.equal group.Reader.Revision 20L "all revisions"

        for i in 1..20 do
            Expect.equal (get group $"key{i}") (Some($"value{i}", int64 i)) "as acknowledged"
    }

let tests =
    testList
        "a quarantined group"
        [ taskCase "keeps state and log, and its number can be used again"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use other = new TempDirectory()
                  do! crashed directory

                  let! quarantined =
                      task {
                          use node = new Node(directory.Path)
                          let! quarantined = quarantine node
                          Expect.isEmpty node.Host.GroupsOnDisk "out of the way"
                          let! group = node.Start 10001L
                          Expect.equal group.Reader.Revision 0L "the next one of that number begins empty"
                          return quarantined
                      }

                  Expect.equal quarantined (directory.PathOf "quarantine/10001") "where it is"
                  restoreQuarantined quarantined (other.PathOf "back")
                  do! expectIntact (other.PathOf "back")
              }

          taskCase "is listed with its unflushed writes if it is discarded after a crash"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  do! crashed directory
                  use node = new Node(directory.Path)
                  let spec = Regatta.Tables.GroupSpec(10001L, "table10001", Regatta.Core.Incarnation(history, 10001L))
                  let! _ = awaitResult (node.Host.QuarantineAsync(10001L, 1L, spec, CancellationToken.None).AsTask())
                  let copy = Seq.exactlyOne node.Host.ReplacedCopies
                  let handle, table = node.Host.OpenReplacedCopy copy
                  use _ = handle
                  Expect.equal (copy.History.LastRevision, table.Revision) (20L, 20L) "the listed and the readable revisions"
              }

          taskCase "does not replace an earlier one with the same number"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  do! crashed directory

                  do!
                      task {
                          use node = new Node(directory.Path)
                          let! _ = quarantine node
                          let! group = node.Start 10001L
                          let! _ = put group "another" "table"
                          ()
                      }

                  use node = new Node(directory.Path)
                  let! second = quarantine node
                  Expect.equal second (directory.PathOf "quarantine/10001-2") "beside the first"
                  Expect.isTrue (Directory.Exists(directory.PathOf "quarantine/10001/states")) "which is still there"
              }

          taskCase "is complete after a crash at any point"
          <| fun () ->
              task {
                  // 1: the log is copied, and not deleted yet. 2: it is deleted, and the state not moved yet.
                  for point in 1..2 do
                      use directory = new TempDirectory()
                      use other = new TempDirectory()
                      do! crashed directory
                      let state = directory.PathOf "tables/10001"
                      let copy = other.PathOf "log"

                      do!
                          task {
                              use node = new Node(directory.Path)
                              let log = node.Directory.LogPath

                              if point = 1 then
                                  Directory.CreateDirectory copy |> ignore

                                  for file in Directory.GetFiles log do
                                      File.Copy(file, Path.Combine(copy, Path.GetFileName file))

                              let! quarantined = quarantine node
                              Directory.Move(Path.Combine(quarantined, "states"), state)
                          }

                      if point = 1 then
                          Directory.Delete(directory.PathOf "log", true)
                          Directory.Move(copy, directory.PathOf "log")

                      let! quarantined =
                          task {
                              use node = new Node(directory.Path)
                              Expect.sequenceEqual node.Host.GroupsOnDisk [ 10001L ] "still in the way"
                              let! quarantined = quarantine node
                              Expect.isEmpty node.Host.GroupsOnDisk "out of the way"
                              return quarantined
                          }

                      restoreQuarantined quarantined (other.PathOf "back")
                      do! expectIntact (other.PathOf "back")
              }

          taskCase "is stopped first if it is running"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use node = new Node(directory.Path)
                  let! group = node.Start 10001L
                  let! _ = put group "a" "1"
                  let! _ = quarantine node
                  let! outcome = propose group "a" "2"
                  Expect.equal outcome.Failure GroupFailure.Stopped "it takes nothing any more"
                  Expect.isEmpty node.Host.GroupsOnDisk "out of the way"
              } ]
