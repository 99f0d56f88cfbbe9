/// Tests of installing a fetched snapshot, with crashes at any point.
module Regatta.Tables.Tests.SnapshotInstallTests

open System
open System.Collections.Generic
open System.IO
open Expecto
open Regatta.RaftLog.Log
open Regatta.Tables.Snapshots
open Regatta.Tables.State
open Regatta.Storage.DataDirectory
open Regatta.Storage.Stores
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.NodeGroups
open Regatta.Tables.Tests.SnapshotFixtures
open Regatta.Tables.Tests.SnapshotInstallFixtures

/// Copies of a node's disk at moments of an installation, with whether the new state was recorded by then.
let private crashImages (directory: TempDirectory) (sourceNode: SourceNode) priorLog (replaced: ReplacedHistory | null) =
    task {
        let node = directory.PathOf "node"
        let! fetched = prepare node sourceNode priorLog
        let points = List<string * bool>()

        let point isNew =
            let copy = directory.PathOf $"{points.Count}"
            copyDirectory node copy
            points.Add(copy, isNew)

        point false
        // The only group commit: what it writes is the switch.
        let! installed = install node fetched replaced (Action(fun () -> point false))
        Expect.isTrue installed "installed"
        Expect.hasLength points 2 "one group commit"
        point true

        // The next start was interrupted while it deleted the former state.
        let half = directory.PathOf "half"
        copyDirectory node half
        File.Delete(Path.Combine(half, "tables", string group, "0", "CURRENT"))
        points.Add(half, true)
        return points
    }

let private crashes =
    testList
        "installing"
        [ taskCase "switches state and log in one write, wherever a crash comes"
          <| fun () ->
              task {
                  use sourceNode = new SourceNode(1)

                  for name, priorLog, bounds in priorLogs do
                      use directory = new TempDirectory()
                      let! points = crashImages directory sourceNode priorLog null

                      for path, isNew in points do
                          let what = $"{name}, {Path.GetFileName path}"
                          let! found = start path

                          if isNew then
                              expectInstalled what sourceNode priorLog bounds found
                          else
                              let index = if priorLog.Terms.IsEmpty then 0L else 10L
                              Expect.equal (found.Content.Applied.Index, found.First) (index, 1L) $"{what}: nothing has changed"

                          Expect.equal (countStates path) 1 $"{what}: one state is left"
              }

          taskCase "after another history keeps the former state in quarantine, wherever a crash comes"
          <| fun () ->
              task {
                  use sourceNode = new SourceNode(2)
                  let priorLog = { Terms = repeated 80 3L; Term = 3L }
                  let replaced = ReplacedHistory("table", 3L, 9L, 2L, DateTimeOffset.UnixEpoch)
                  use directory = new TempDirectory()
                  let! points = crashImages directory sourceNode priorLog replaced

                  for path, isNew in points do
                      let! found = start path
                      use node = NodeDirectory.Open(path, NodeRole.Leader, 1L, Nullable history)
                      let kept = ReplacedHistory.ListAll node |> Seq.map _.History |> List.ofSeq

                      if isNew then
                          Expect.equal (found.First, found.Last) (61L, 60L) "nothing of the former log"
                          Expect.equal kept [ replaced ] "with its record"
                      else
                          Expect.equal (found.First, found.Last) (1L, 80L) "as it was"
                          Expect.isEmpty kept "not replaced"

                          Expect.isFalse
                              (ReplacedHistory.ExistsIn(node.GetTableCopies(group).PathOf TableCopyStore.InitialCopyId))
                              "nor marked"

                      Expect.equal (countStates path) 1 "one state is in place"
              }

          taskCase "never offers a state of another history as a staged snapshot"
          <| fun () ->
              task {
                  use sourceNode = new SourceNode(6)
                  use directory = new TempDirectory()
                  let! fetched = prepare directory.Path sourceNode { Terms = repeated 80 3L; Term = 3L }
                  // The table's state came from a leader site, and has more revisions than the one that replaces it.
                  let states = TableCopyStore(directory.PathOf "tables/10001")
                  Directory.Move(states.PathOf TableCopyStore.InitialCopyId, states.PathOf UInt128.MaxValue)

                  do!
                      task {
                          use environment = environment ()
                          use store = TableStore.Open(states.PathOf UInt128.MaxValue, incarnation, environment)
                          fill store (Random 1) 70
                          store.Flush()
                          use node = NodeDirectory.Open(directory.Path, NodeRole.Leader, 1L, Nullable history)

                          do!
                              withLog node null (fun log ->
                                  task {
                                      let hardState = (log.ReadHardState group).Value

                                      let named =
                                          HardState(
                                              hardState.Term,
                                              hardState.Vote,
                                              hardState.SnapshotIndex,
                                              hardState.SnapshotTerm,
                                              TableCopyId = UInt128.MaxValue
                                          )

                                      do! enqueue log [ LogOp.Put(group, named) ]
                                  })
                      }

                  do!
                      withState directory.Path null (fun state log ->
                          task {
                              let replaced = ReplacedHistory("table", 3L, 9L, 2L, DateTimeOffset.UnixEpoch)
                              let view = state.Store.OpenView()
                              Expect.isTrue (SnapshotInstall.Run(state, log, fetched, replaced)) "installed"
                              Expect.isLessThan state.Store.Revision view.Revision "it is shorter"
                              Expect.isTrue view.Closing.IsCancellationRequested "readers of the wrong state are ended"
                              Expect.isNull state.NewestStagedInstall "not while it is read"
                              view.Dispose()
                              state.RemoveObsolete()
                              Expect.isNull state.NewestStagedInstall "nor later"
                              Expect.equal (countStates directory.Path) 1 "it is in quarantine"
                          })
              }

          taskCase "does not disturb readers of the former state"
          <| fun () ->
              task {
                  use sourceNode = new SourceNode(3)
                  use directory = new TempDirectory()
                  let _, priorLog, _ = priorLogs.Head
                  let! fetched = prepare directory.Path sourceNode priorLog
                  copyDirectory fetched.Paths.CompleteFilesDirectory (directory.PathOf "obsolete")

                  do!
                      withState directory.Path null (fun state log ->
                          task {
                              let view = state.Store.OpenView()
                              let before = view.Revision
                              Expect.isTrue (SnapshotInstall.Run(state, log, fetched, null)) "installed"
                              Expect.equal state.Store.Revision (sourceNode.ContentAt 60L).Applied.Revision "new reads see the new state"
                              Expect.equal view.Revision before "the view does not"
                              state.StageSnapshot(UInt128.MaxValue, directory.PathOf "obsolete")
                              Expect.equal (countStates directory.Path) 3 "a snapshot that is not newer than the table"
                              state.RemoveObsolete()
                              Expect.equal (countStates directory.Path) 2 "somebody reads the former state, and nobody needs the snapshot"
                              view.Dispose()
                              state.RemoveObsolete()
                              Expect.equal (countStates directory.Path) 1 "nobody does"
                          })
              }

          taskCase "to an empty disk records the vote with it"
          <| fun () ->
              task {
                  use sourceNode = new SourceNode(4)
                  use directory = new TempDirectory()
                  let! fetched = prepare directory.Path sourceNode { Terms = []; Term = 0L }

                  do!
                      task {
                          use node = NodeDirectory.Open(directory.Path, NodeRole.Leader, 1L, Nullable history)

                          do!
                              withLog node null (fun log ->
                                  task { do! SnapshotInstall.RunAsync(node.GetTableCopies group, log, fetched, voteFor) })
                      }

                  let! found = start directory.Path
                  Expect.equal found.Content (sourceNode.ContentAt 60L) "the state"
                  Expect.equal (found.First, found.Last, found.Term) (61L, 60L, 5L) "the log"
                  Expect.isFalse found.MayVoteForOther "it has voted in the leader's term"
              } ]

let private refusals =
    testList
        "installing is refused"
        [ taskCase "if the table has reached the index itself"
          <| fun () ->
              task {
                  use sourceNode = new SourceNode(5)
                  use directory = new TempDirectory()
                  let! fetched = prepare directory.Path sourceNode { Terms = repeated 80 3L; Term = 3L }

                  do!
                      task {
                          use environment = environment ()
                          use store = TableStore.Open(directory.PathOf "tables/10001/0", incarnation, environment)
                          fill store (Random 1) 50
                          store.Flush()
                      }

                  let! installed = install directory.Path fetched null null
                  Expect.isFalse installed "not needed"
                  let! found = start directory.Path
                  Expect.equal (found.Content.Applied.Index, found.First, found.Last) (60L, 1L, 80L) "as it was"
                  Expect.notEqual found.Content (sourceNode.ContentAt 60L) "its own state"
                  Expect.isEmpty (Directory.GetFileSystemEntries(directory.PathOf "snapshots")) "nothing is left over"
              }

          taskCase "if the log starts after it, or it differs from its description"
          <| fun () ->
              task {
                  use sourceNode = new SourceNode(6)

                  let refused (change: FetchedSnapshot -> FetchedSnapshot) (hardState: HardState option) =
                      task {
                          use directory = new TempDirectory()
                          let! fetched = prepare directory.Path sourceNode { Terms = repeated 20 3L; Term = 3L }

                          match hardState with
                          | Some hardState ->
                              use node = NodeDirectory.Open(directory.Path, NodeRole.Leader, 1L, Nullable history)
                              do! withLog node null (fun log -> task { do! enqueue log [ LogOp.Put(group, hardState) ] })
                          | None -> ()

                          let! cause = exceptionOf (install directory.Path (change fetched) null null)
                          Expect.equal (contentOf (directory.PathOf "tables/10001/0")).Applied.Index 10L "the table is as it was"
                          return cause
                      }

                  let wrong (fetched: FetchedSnapshot) = FetchedSnapshot(group, fetched.Paths, appliedAt 61L 3L, 5L, fetched.ContentHash)
                  let! cause = refused wrong None
                  Expect.isTrue (cause :? InvalidDataException) $"{cause}"
                  let! cause = refused id (Some(HardState(5L, 0L, 61L, 3L)))
                  Expect.stringContains cause.Message "the log starts after 61" "a newer one is needed"
              } ]

let private after =
    taskCase "the group starts with an installed snapshot and continues"
    <| fun () ->
        task {
            use sourceNode = new SourceNode(9)
            use directory = new TempDirectory()
            let! fetched = prepare directory.Path sourceNode { Terms = []; Term = 0L }
            let! _ = install directory.Path fetched null null
            use node = new NodeGroups.Node(directory.Path)
            let! running = node.Start group
            Expect.equal running.Reader.Revision (sourceNode.ContentAt 60L).Applied.Revision "as the source"
            Expect.isGreaterThan running.Term 5L "a term behind the leader's"
            let! revision = GroupCalls.put running "after" "it"
            Expect.equal revision ((sourceNode.ContentAt 60L).Applied.Revision + 1L) "the next revision"
        }

let tests = testList "a fetched state" [ crashes; refusals; after ]
