module Regatta.Server.Tests.FakeGroups

open System
open System.Threading.Tasks
open Regatta.Core
open Regatta.Tables

let private unused () : 'a = raise (NotSupportedException())

/// A group that serves local reads of the store, and nothing else.
let groupOf (id: int64) (store: ITableReader) =
    { new ITableGroup with
        member _.GroupId = id
        member _.Reader = store
        member _.ReadBarrierAsync _ = unused ()
        member _.WaitForRevisionAsync(_, _) = unused ()
        member _.ProposeAsync(_, _) = unused ()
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
