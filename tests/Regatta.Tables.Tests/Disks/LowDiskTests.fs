/// Tests of groups and sites with disks below the low-water mark.
module Regatta.Tables.Tests.LowDiskTests

open System
open System.Collections.Immutable
open System.Threading
open Expecto
open Regatta.Core
open Regatta.RaftLog
open Regatta.Tables
open Regatta.Storage.Files
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupRuns
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.HostedSite

let private putOp key = TxnOp.Put(bytes key, bytes "v", false) :> TxnOp
let private deleteOp key = TxnOp.DeleteRange(KeyRange.Single(bytes key), false, false) :> TxnOp

let private txn (success: TxnOp list) (failure: TxnOp list) =
    TxnCommand(ImmutableArray<Compare>.Empty, ImmutableArray.CreateRange success, ImmutableArray.CreateRange failure) :> TableCommand

let private delete key = DeleteRangeCommand(KeyRange.Single(bytes key), false, false) :> TableCommand

let private proposed (group: ITableGroup) command = awaitResult (group.ProposeAsync(command, CancellationToken.None).AsTask())

/// A mark below which the disk of this machine is, and not so far that nothing would be left.
let private markAboveFreeSpace directory = 2L * FreeSpace.BytesAvailable directory

/// The reason of the first put that is refused for want of space.
let rec private untilRefused (group: ITableGroup) =
    task {
        let! outcome = propose group "a" "1"

        match outcome.Failure with
        | GroupFailure.None -> return! untilRefused group
        | GroupFailure.DiskFull -> return string outcome.Reason
        | other -> return failtestf "%O: %s" other (string outcome.Reason)
    }

let tests =
    testList
        "Low disk"
        [ taskCase "below the low-water mark deletes are applied, and commands that may put are refused"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use run = new GroupRun(directory.Path, Disk())
                  let! group = run.Start()

                  for key in [ "a"; "b"; "c" ] do
                      let! _ = put group key "1"
                      ()

                  run.FreeBytes <- 999L

                  for command in [ delete "a"; txn [ deleteOp "b" ] []; txn [] [ deleteOp "x" ] ] do
                      let! outcome = proposed group command
                      Expect.equal outcome.Failure GroupFailure.None $"{command}: {outcome.Reason}"

                  Expect.equal [ for key in [ "a"; "b"; "c" ] -> (get group key).IsSome ] [ false; false; true ] "deleted"

                  for command in [ txn [ deleteOp "c"; putOp "d" ] []; txn [] [ putOp "d" ] ] do
                      let! outcome = proposed group command
                      Expect.equal outcome.Failure GroupFailure.DiskFull $"{command}"
              }

          taskCase "replicated puts are applied below the low-water mark, and refused below a quarter of it"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use run = new GroupRun(directory.Path, Disk())
                  let! group = run.Start()

                  let replicated () =
                      let putOp = PutCommand(bytes "a", bytes "1", false) :> TableCommand
                      ReplicatedBatch(incarnation, group.Reader.Revision, ImmutableArray.CreateRange [ putOp ])

                  run.FreeBytes <- 999L
                  let! outcome = proposed group (replicated ())
                  Expect.equal outcome.Failure GroupFailure.None "the deletes that make room may come after them"
                  run.FreeBytes <- 249L
                  let! outcome = proposed group (replicated ())
                  Expect.equal outcome.Failure GroupFailure.DiskFull "what is left is for flushes and compactions"
              }

          taskCase "a site with one low disk accepts writes, and that node's leaderships move to others"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let mark = markAboveFreeSpace directory.Path
                  use site = new HostedSite(directory.Path, LowWaterBytes = (fun id -> if id = 1L then mark else 0L))
                  do! site.Start 7L
                  let! _ = awaitResult (site.Group(1L, 7L).MoveLeaderAsync(1L, CancellationToken.None).AsTask())
                  let! revision = put (site.Group(1L, 7L)) "a" "1"
                  Expect.equal revision 1L "written through the node that is low"
                  let! leader = site.WaitForLeader(7L, [ 2L; 3L ])
                  Expect.notEqual leader 1L "another node leads"
                  let! revision = put (site.Group(1L, 7L)) "a" "2"
                  Expect.equal revision 2L "and writes go on"
              }

          taskCase "a site with low disks on a majority refuses puts and accepts deletes"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let mark = markAboveFreeSpace directory.Path
                  use site = new HostedSite(directory.Path, LowWaterBytes = (fun id -> if id = 1L then 0L else mark))
                  do! site.Start 7L
                  let! _ = awaitResult (site.Group(1L, 7L).MoveLeaderAsync(1L, CancellationToken.None).AsTask())
                  let group = site.Group(1L, 7L)
                  // The leader must first receive the other nodes' disk levels.
                  let! refused = awaitResult (untilRefused group)
                  Expect.stringContains refused "node 2" "which nodes are low"
                  Expect.stringContains refused "node 3" "which nodes are low"
                  let! outcome = proposed group (delete "a")
                  Expect.equal outcome.Failure GroupFailure.None "deletes are taken"
              } ]
