module Regatta.Server.Tests.FakeGroups

open System
open System.Threading.Tasks
open Regatta.Core
open Regatta.Tables

let private unused () : 'a = raise (NotSupportedException())

/// A group that serves reads of the store, and passes proposals to `apply`. A proposal has no result, and wakes no waiter.
let writableGroupOf (id: int64) (store: ITableReader) (apply: TableCommand -> unit) =
    { new ITableGroup with
        member _.GroupId = id
        member _.Reader = store
        member _.ReadBarrierAsync _ = ValueTask<BarrierOutcome>(BarrierOutcome())
        member _.WaitForRevisionAsync(_, token) = ValueTask(TaskCompletionSource().Task.WaitAsync token)

        member _.ProposeAsync(command, _) =
            apply command
            ValueTask<ProposalOutcome>()

        member _.OpenViewAsync(_, _) = unused ()
        member _.WaitForCompactionAsync(_, _) = unused ()
        member _.GetLastQuorumContactAsync _ = unused ()
        member _.MoveLeaderAsync(_, _) = unused ()
        member _.Term = 1L
        member _.LeaderNodeId = 1L
        member _.Fault = null
        member _.UnavailableReason = null
        member _.Status = unused ()
        member _.DisposeAsync() = ValueTask.CompletedTask }

/// A group that serves reads of the store, and nothing else.
let groupOf id store = writableGroupOf id store (fun _ -> unused ())
