namespace Regatta.Fleet.Tests.Simulation

open System
open System.Threading.Tasks
open Regatta.Core
open Regatta.Core.Apply
open Regatta.Core.Codecs
open Regatta.RaftLog
open Regatta.Replication.Freshness
open Regatta.Replication.Tests
open Regatta.Tables
open Regatta.Testing.Tables

/// One site's copy of a table: the real state machine behind a group of one node. `known`: the latest epoch that the site knows.
[<Sealed>]
type internal Replica(context: SimulationContext, oracle: Oracle, name: string, site: Guid, number: int, known: unit -> SiteEpoch) =
    let incarnation = Incarnation(Guid "5a0e6b8f-15aa-4a1b-b0ab-0c4b7c0d3b52", int64 number)
    let store = MemoryTableStore incarnation
    let reader = store :> ITableReader
    let changed = Event<unit>()
    let writer = EntryWriter()
    let mutable machine = TableMachine(store, site)
    let mutable staged = store.State
    let mutable oldest = 1L
    let applied () = (store :> ITableStore).Applied

    let apply (command: TableCommand) =
        let before = applied ()

        match command with
        | :? InstallCommand as install ->
            if install.Advances(incarnation, before.Revision, before.Epoch) then
                oracle.Count Seen.Snapshot
                store.Install(staged, before.Index + 1L, 1L)
                machine <- TableMachine(store, site)
                oldest <- install.Revision + 1L
        | _ ->
            writer.Reset()
            writer.Append command
            machine.Apply(ReadOnlySpan [| CommittedEntry(before.Index + 1L, 1L, writer.ToPayload(), null) |])

        context.After(TimeSpan.Zero, changed.Trigger)
        before, applied ()

    member _.Name = name

    /// Its index at every site, its group id and its incarnation number.
    member _.Number = number

    member _.Applied: AppliedState = applied ()
    member _.Changed = changed.Publish

    /// The revision from which the table is complete.
    member val Arrival = Int64.MaxValue with get, set

    /// Until then it applies nothing that was pulled. At the leader site it gets no watermark.
    member val StuckUntil = TimeSpan.Zero with get, set

    member this.HasArrived = reader.Revision >= this.Arrival
    member this.Watermark = FreshnessWatermark.Of(this, context.Time.GetTimestamp()).Value
    member _.Snapshot = applied (), store.State
    member _.Stage(state: MemoryState) = staged <- state
    member _.CompactChangelog() = oldest <- reader.Revision + 1L
    member _.Write(command: TableCommand) = apply command |> oracle.Wrote

    interface ITableReader with
        member _.Revision = reader.Revision
        member _.Epoch = reader.Epoch
        member _.Compacted = reader.Compacted
        member _.Break = reader.Break
        member _.Times = reader.Times
        member _.Get(key, withValue) = reader.Get(key, withValue)
        member _.OpenView() = reader.OpenView()

        member _.ReadChain revision =
            if revision < min oldest reader.Revision then ChainRead(false, ChainHash(), oldest) else reader.ReadChain revision

        member _.OpenChanges(from, parts) =
            let changes = reader.OpenChanges(from, parts)

            { new IChangeReader with
                member _.BytesLeft = 0L
                member _.Read maxBytes = if from < oldest then ChangelogRead.Compacted oldest else changes.Read maxBytes }

    interface ITableGroup with
        member this.ProposeAsync(command, token) =
            let outcome = TaskCompletionSource<ProposalOutcome>()

            let commit () =
                if token.IsCancellationRequested then
                    ProposalOutcome.Failed(GroupFailure.Unknown, "the puller has stopped")
                else
                    let before, after = apply command
                    let isApplied = after.Revision <> before.Revision
                    if command :? ReplicatedBatch then oracle.Count Seen.Batch
                    if isApplied then oracle.Pulled(name, known (), before, after)
                    ProposalOutcome.Applied(ReplicatedResult(after.Revision, isApplied))

            context.After(max (context.While 40) (this.StuckUntil - context.Time.Now), commit >> outcome.SetResult)
            ValueTask<ProposalOutcome> outcome.Task

        member _.GroupId = incarnation.Number
        member this.Reader = this
        member _.Term = 1L
        member _.LeaderNodeId = 1L
        member _.ReadBarrierAsync _ = ValueTask<BarrierOutcome>(BarrierOutcome())
        member _.DisposeAsync() = ValueTask.CompletedTask
        member _.Fault = null
        member _.Withheld = null
        member _.Status = raise (NotSupportedException())
        member _.WaitForRevisionAsync(_, _) = raise (NotSupportedException())
        member _.OpenViewAsync(_, _) = raise (NotSupportedException())
        member _.LastQuorumContactAsync _ = raise (NotSupportedException())
        member _.MoveLeaderAsync(_, _) = raise (NotSupportedException())
