namespace Regatta.Replication.Tests

open System
open System.Collections.Generic
open System.Threading
open System.Threading.Tasks
open Regatta.Core
open Regatta.Core.Apply
open Regatta.Core.Codecs
open Regatta.RaftLog
open Regatta.Tables
open Regatta.Replication.Pull
open Regatta.Testing.Tables

/// A fake group that records proposals, and answers when the test requests it.
[<Sealed>]
type ScriptedGroup(incarnation: Incarnation) =
    let store = MemoryTableStore incarnation
    let proposals = ResizeArray<struct (TableCommand * TaskCompletionSource<ProposalOutcome>)>()
    let mutable entries = 0L

    member _.Proposed = [ for struct (command, _) in proposals -> command ]
    member _.Store = store
    member _.Revision = (store :> ITableReader).Revision
    member _.Complete(index: int, outcome: ProposalOutcome) = (let struct (_, answer) = proposals[index] in answer.SetResult outcome)

    member _.Throw(index: int, error: exn) = (let struct (_, answer) = proposals[index] in answer.SetException error)

    member group.Fail index = group.Complete(index, ProposalOutcome.Failed(GroupFailure.NoLeader, "no leader"))

    /// All that have no answer yet.
    member _.FailAll() =
        for struct (_, answer) in proposals do
            answer.TrySetResult(ProposalOutcome.Failed(GroupFailure.NoLeader, "no leader")) |> ignore

    /// Applies a proposal, and answers.
    member group.Apply index =
        let struct (command, _) = proposals[index]
        let writer = EntryWriter()
        writer.Append command
        entries <- entries + 1L
        let mutable result: CommandResult | null = null

        let results =
            { new ICommandResultSink with
                member _.SetResultAt(_, value) = result <- value }

        TableStateMachine(store, Guid.Empty).Apply(ReadOnlySpan [| CommittedEntry(entries, 1L, writer.ToPayload(), results) |])
        group.Complete(index, ProposalOutcome.Applied(nonNull result))

    /// Whether proposals are applied at once.
    member val AppliesAtOnce = false with get, set

    interface ITableGroup with
        member _.GroupId = incarnation.Number
        member _.Reader = store
        member _.ReadBarrierAsync _ = ValueTask<BarrierOutcome>(BarrierOutcome())

        member group.ProposeAsync(command, _) =
            let answer = TaskCompletionSource<ProposalOutcome>()
            proposals.Add(struct (command, answer))
            if group.AppliesAtOnce then group.Apply(proposals.Count - 1)
            ValueTask<ProposalOutcome> answer.Task

        member _.WaitForRevisionAsync(_, _) = raise (NotSupportedException())
        member _.OpenViewAsync(_, _) = raise (NotSupportedException())
        member _.WaitForCompactionAsync(_, _) = raise (NotSupportedException())
        member _.GetLastQuorumContactAsync _ = raise (NotSupportedException())
        member _.MoveLeaderAsync(_, _) = raise (NotSupportedException())
        member _.Term = 1L
        member _.LeaderNodeId = 1L
        member _.Fault = null
        member _.UnavailableReason = null
        member _.Status = raise (NotSupportedException())
        member _.DisposeAsync() = ValueTask.CompletedTask

/// A leader site that sends the given items on each stream, and then keeps it open.
[<Sealed>]
type ScriptedLeader(streams: PulledItem list list) =
    let mutable opened = 0

    /// Streams that were asked for.
    member _.OpenedCount = opened

    interface ILeaderSiteClient with
        member _.ListTablesAsync _ = raise (NotSupportedException())
        member _.RequestHistoryBreakAsync(_, _, _, _) = System.Threading.Tasks.Task.FromResult false

        member _.PullAsync(_, _, token) =
            let mutable rest = streams |> List.item (min opened (streams.Length - 1))
            let isLast = opened >= streams.Length - 1
            let mutable current = PulledItem()
            opened <- opened + 1

            { new IAsyncEnumerable<PulledItem> with
                member _.GetAsyncEnumerator _ =
                    { new IAsyncEnumerator<PulledItem> with
                        member _.Current = current
                        member _.DisposeAsync() = ValueTask.CompletedTask

                        member _.MoveNextAsync() =
                            match rest with
                            | next :: others ->
                                current <- next
                                rest <- others
                                ValueTask<bool> true
                            | [] when isLast ->
                                ValueTask<bool>(
                                    task {
                                        do! TaskCompletionSource().Task.WaitAsync token
                                        return false
                                    }
                                )
                            | [] ->
                                ValueTask<bool>(
                                    Task.FromException<bool>(LeaderSiteException(LeaderSiteFailure.Unreachable, "the stream broke"))
                                ) } }
