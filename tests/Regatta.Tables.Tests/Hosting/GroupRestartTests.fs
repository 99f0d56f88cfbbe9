/// Tests of restarting groups whose consensus has failed.
module Regatta.Tables.Tests.GroupRestartTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.RaftLog
open Regatta.RaftLog.Engines
open Regatta.Raft.DotNext
open Regatta.Tables
open Regatta.Tables.Groups
open Regatta.Tables.Hosting
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.NodeGroups

/// A stall is noticed when it is looked for the second time, and only a test looks.
let private options =
    GroupHostOptions(
        Log = smallLog,
        Groups = GroupOptions(Engine = DotNextEngine.Instance, ReplicationStallTimeout = TimeSpan.Zero),
        MaintenanceInterval = TimeSpan.FromHours 1.
    )

/// DotNext's loop ends when the commit of an entry throws, and nothing tells.
let private killLoop (group: TableGroup) =
    task {
        let onCommit = nonNull group.Log.OnCommit
        let died = TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)

        group.Log.OnCommit <-
            fun () ->
                died.TrySetResult() |> ignore
                raise (InvalidOperationException "a bug")

        let lost = propose group "lost" "1"
        do! await died.Task
        group.Log.OnCommit <- onCommit
        onCommit.Invoke()
        let! outcome = awaitResult lost
        return outcome
    }

let private stalled (node: Node) (group: ITableGroup) =
    task {
        let dead = nonNull (node.Host.Groups.Find group.GroupId)
        let! _ = killLoop dead
        let last = dead.Log.LastIndex
        let stuck = propose group "stuck" "1"

        do!
            await (
                Task.Run(fun () ->
                    while dead.Log.LastIndex = last do
                        Thread.Yield() |> ignore)
            )

        do! await (dead.Log.GetSyncTask(last + 1L))
        do! await (node.Host.MaintainAsync())
        return dead, stuck
    }

let private restarted =
    taskCase "a group whose loop has failed is restarted, and its handle works again"
    <| fun () ->
        task {
            use directory = new TempDirectory()
            use node = new Node(directory.Path, options)
            let! group = node.Start 7L
            let! _ = put group "before" "1"
            let! dead, stuck = stalled node group
            do! await (node.Host.MaintainAsync())

            Expect.isFalse (Object.ReferenceEquals(node.Host.Groups.Find 7L, dead)) "the group was replaced"
            let! outcome = awaitResult stuck
            // It was in the log, which the group that came after it took over.
            Expect.equal outcome.Failure GroupFailure.Unknown "the callers of the dead one are told"
            Expect.isNull group.Fault "no fault"
            let! revision = put group "after" "2"
            Expect.equal (get group "before") (Some("1", 1L)) "nothing is lost"
            Expect.equal (get group "after") (Some("2", revision)) "it works"
            let! confirmed = barrier group
            Expect.isTrue confirmed.Succeeded "reads, too"
        }

let private restartedBesideReads =
    taskCase "a restart does not disturb readers, and new reads go on meanwhile"
    <| fun () ->
        task {
            use directory = new TempDirectory()
            use node = new Node(directory.Path, options)
            let! group = node.Start 7L
            let! _ = put group "before" "1"
            let! _ = stalled node group
            let reader = group.Reader
            use view = reader.OpenView()
            do! await (node.Host.MaintainAsync())
            let! revision = put group "after" "2"
            Expect.isFalse view.Closing.IsCancellationRequested "the view is not asked to end"
            let found, _, _ = view.TryGet(Text.Encoding.UTF8.GetBytes "before")
            Expect.isTrue found "nor closed"
            Expect.equal reader.Revision revision "a reader of the former group sees what the new one writes"
            Expect.equal (get group "after") (Some("2", revision)) "it works"
            Expect.isFalse node.Host.FatalFailure.IsCompleted "and the node has not failed"
        }

let private leadershipCheck =
    taskCase "a leadership check succeeds while a read barrier waits for a committed write to be applied"
    <| fun () ->
        task {
            use directory = new TempDirectory()
            use node = new Node(directory.Path, options)
            let! group = node.Start 7L
            let! _ = put group "before" "1"
            let inner = nonNull (node.Host.Groups.Find 7L)
            let committed = inner.Log.CommitIndex
            inner.SuspendApplying true
            let write = propose group "waiting" "1"
            do! await (Task.Run(fun () -> SpinWait.SpinUntil(fun () -> inner.Log.CommitIndex > committed)))
            let read = group.ReadBarrierAsync(CancellationToken.None).AsTask()
            let! check = awaitResult (group.CheckLeadershipAsync(CancellationToken.None).AsTask())
            Expect.isTrue check.Succeeded "the check"
            Expect.isFalse write.IsCompleted "the write is applied"
            inner.SuspendApplying false
            inner.ResumeApplying()
            let! _ = awaitResult read
            let! outcome = awaitResult write
            Expect.equal outcome.Failure GroupFailure.None "the write"
        }

let tests = testList "GroupHost" [ testList "supervision" [ restarted; restartedBesideReads ]; leadershipCheck ]
