module Regatta.Tables.Tests.BarrierTests

open System
open System.Collections.Concurrent
open System.Reflection
open System.Threading
open System.Threading.Tasks
open DotNext.Net.Cluster.Consensus.Raft
open Expecto
open Regatta.RaftLog
open Regatta.Raft.DotNext
open Regatta.Tables
open Regatta.Tables.Proposals
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures

/// Leadership checks that the test completes manually, in the order of their start.
type private ManualLeadershipChecks() =
    let pending = new BlockingCollection<TaskCompletionSource<BarrierOutcome>>()

    let barrier =
        ReadBarrier(fun () ->
            let confirmation = TaskCompletionSource<BarrierOutcome>(TaskCreationOptions.RunContinuationsAsynchronously)
            pending.Add confirmation
            confirmation.Task)

    member _.Wait(token: CancellationToken) = barrier.WaitAsync(token).AsTask()
    member confirmations.Wait() = confirmations.Wait CancellationToken.None

    /// Leadership checks that were started and not completed.
    member _.PendingCount = pending.Count

    /// Waits for the next leadership check to start, and completes it.
    member _.CompleteNext(outcome: BarrierOutcome) =
        let mutable confirmation = Unchecked.defaultof<TaskCompletionSource<BarrierOutcome>>

        if pending.TryTake(&confirmation, testTimeout) then confirmation.SetResult outcome else failtest "no round began"

let private success = BarrierOutcome()

/// The object that DotNext's readers wait for: its field is private and its type is not public.
let private valve =
    let kind =
        typeof<RaftCluster<GroupMemberProxy>>.Assembly.GetType("DotNext.Threading.SingleProducerMultipleConsumersCoordinator", true)
        |> nonNull

    let all = BindingFlags.Instance ||| BindingFlags.NonPublic ||| BindingFlags.Public
    let coordinator = Activator.CreateInstance(kind, true)

    let call (name: string) (arguments: obj array) =
        let types = arguments |> Array.map _.GetType()
        (nonNull (kind.GetMethod(name, all, types))).Invoke(coordinator, arguments)

    {| Begins = (fun () -> call "SwitchValve" [||] |> ignore)
       Asks = (fun (side: uint) -> call "AcquireAsync" [| side; CancellationToken.None |] |> unbox<ValueTask>) |}

let private dotNext =
    testList
        "Confirming leadership"
        [ testCase "DotNext lets a reader through without a broadcast if it read the barrier's state before one started"
          <| fun () ->
              let side = 0u
              valve.Begins()
              Expect.isTrue (valve.Asks side).IsCompleted "when it no longer does, ConfirmLeadershipAsync need not ask again"

          taskCase "a reader that DotNext lets through without a broadcast asks again"
          <| fun () ->
              task {
                  let confirmation = TaskCompletionSource()
                  let mutable checkCount = 0

                  let ask () =
                      checkCount <- checkCount + 1
                      if checkCount < 3 then ValueTask.CompletedTask else ValueTask confirmation.Task

                  let confirmed = ConsensusGroup.WaitForBroadcastAsync(ask).AsTask()
                  Expect.isFalse confirmed.IsCompleted "no round has been waited for"
                  Expect.equal checkCount 3 "until there is one"
                  confirmation.SetResult()
                  do! await confirmed
                  Expect.equal checkCount 3 "one is enough"
              } ]

let private barriers =
    testList
        "ReadBarrier"
        [ taskCase "readers that arrive during a leadership check share the next one"
          <| fun () ->
              task {
                  let confirmations = ManualLeadershipChecks()
                  let first = confirmations.Wait()
                  Expect.equal confirmations.PendingCount 1 "starts at once"
                  let others = [| for _ in 1..100 -> confirmations.Wait() |]
                  Expect.equal confirmations.PendingCount 1 "they wait for the running one to end"
                  confirmations.CompleteNext(success)
                  let! outcome = awaitResult first
                  Expect.isTrue outcome.Succeeded "the first"
                  Expect.isFalse (others |> Array.exists _.IsCompleted) "that round began before they asked: it does not speak for them"
                  confirmations.CompleteNext(success)
                  let! outcomes = awaitResult (Task.WhenAll others)
                  Expect.isTrue (outcomes |> Array.forall _.Succeeded) "all others"
                  Expect.equal confirmations.PendingCount 0 "one round for a hundred"
              }

          taskCase "a read that blocks its thread does not delay the next check"
          <| fun () ->
              task {
                  let confirmations = ManualLeadershipChecks()
                  let gate = TaskCompletionSource()

                  let blocked =
                      confirmations
                          .Wait()
                          .ContinueWith((fun (_: Task<BarrierOutcome>) -> gate.Task.Wait()), TaskContinuationOptions.ExecuteSynchronously)

                  let later = [| for _ in 1..20 -> confirmations.Wait() :> Task |]
                  confirmations.CompleteNext success
                  confirmations.CompleteNext success
                  do! await (Task.WhenAll later)
                  Expect.isFalse blocked.IsCompleted "it still blocks"
                  gate.SetResult()
                  do! await blocked
              }

          taskCase "a failed leadership check fails all its readers, and the next one starts"
          <| fun () ->
              task {
                  let confirmations = ManualLeadershipChecks()
                  let first = confirmations.Wait()
                  confirmations.CompleteNext(BarrierOutcome(GroupFailure.NoLeader, "nobody"))
                  let! outcome = awaitResult first
                  Expect.equal outcome.Failure GroupFailure.NoLeader "failed"
                  let second = confirmations.Wait()
                  confirmations.CompleteNext(success)
                  let! outcome = awaitResult second
                  Expect.isTrue outcome.Succeeded "the next one"
              }

          taskCase "a leadership check that throws fails its readers, and the next one starts"
          <| fun () ->
              task {
                  let mutable calls = 0

                  let barrier =
                      ReadBarrier(fun () ->
                          if Interlocked.Increment &calls = 1 then raise (InvalidOperationException "a bug") else Task.FromResult success)

                  let! outcome = awaitResult (barrier.WaitAsync(CancellationToken.None).AsTask())
                  Expect.equal outcome.Failure GroupFailure.NoLeader "failed"
                  let! outcome = awaitResult (barrier.WaitAsync(CancellationToken.None).AsTask())
                  Expect.isTrue outcome.Succeeded "the next one"
              }

          taskCase "a reader can cancel, and the leadership check continues for the others"
          <| fun () ->
              task {
                  let confirmations = ManualLeadershipChecks()
                  use source = new CancellationTokenSource()
                  let cancelled = confirmations.Wait source.Token
                  source.Cancel()
                  let! outcome = awaitResult cancelled
                  Expect.equal outcome.Failure GroupFailure.Cancelled "cancelled"
                  let other = confirmations.Wait()
                  confirmations.CompleteNext(success)
                  confirmations.CompleteNext(success)
                  let! outcome = awaitResult other
                  Expect.isTrue outcome.Succeeded "the other one"
              } ]

let tests = testList "Barriers" [ barriers; dotNext ]
