namespace Regatta.Releases.Tests.Simulation

open System
open System.Collections.Generic
open System.Text
open System.Threading.Tasks
open Regatta.Core
open Regatta.Core.Apply
open Regatta.Core.Codecs
open Regatta.RaftLog
open Regatta.Replication.Tests
open Regatta.Replication.Watch
open Regatta.Tables
open Regatta.Testing.Tables

/// One site's copy of a table: the real state machine behind a simulated Raft group, which loses, delays and repeats proposals.
[<Sealed>]
type internal Replica(context: SimulationContext, oracle: Oracle, site: Guid, name: string, incarnation: Incarnation) as this =
    let store = MemoryTableStore incarnation
    let reader = store :> ITableReader
    let past = ResizeArray<MemoryState>()
    let waiting = Waiters()
    let writer = EntryWriter()
    let watches = lazy (TableWatches(this, context.Time))
    let mutable machine = TableMachine(store, site)
    let mutable generation = 0
    let mutable oldest = 1L

    let execute (command: TableCommand) =
        let now: AppliedState = this.Applied

        match command with
        | :? InstallCommand as install ->
            if install.Advances(incarnation, now.Revision, now.Epoch) then
                store.Install((this.Snapshots: Dictionary<int64, MemoryState>)[install.Revision], now.Index + 1L, 1L)
                oracle.Count Seen.Snapshot
                oldest <- install.Revision + 1L
                this.Reopen()
        | _ ->
            writer.Reset()
            writer.Append command
            machine.Apply(ReadOnlySpan [| CommittedEntry(now.Index + 1L, 1L, writer.ToPayload(), null) |])

    member _.Name = name
    member _.Incarnation = incarnation
    member _.Store = store
    member _.Applied: AppliedState = (store :> ITableStore).Applied
    member _.Revision = reader.Revision
    member _.Watches: TableWatches = watches.Value

    /// Staged snapshots, by revision.
    member val Snapshots: Dictionary<int64, MemoryState> = Dictionary()

    /// Sees what the table's puller proposes.
    member val OnPulled: TableCommand -> unit = ignore with get, set

    /// Changes a command just before it is applied, for planted bugs.
    member val Tamper: TableCommand -> TableCommand = id with get, set

    /// Until then, the table gets nothing from other sites.
    member val StalledUntil = TimeSpan.Zero with get, set

    member _.Content: Model.Content =
        use view = reader.OpenView()
        use cursor = view.Scan(KeyRange.From ReadOnlyMemory.Empty)

        Map
            [ while cursor.MoveNext() do
                  Encoding.UTF8.GetString cursor.Key, Encoding.UTF8.GetString cursor.Value ]

    /// The table as a node sees it after a read barrier.
    member _.Latest() = MemoryTableStore(incarnation, State = store.State)

    /// The table as a node that may lag sees it.
    member _.Lagging() =
        if past.Count > 1 && context.Happens 30 then
            oracle.Count Seen.StaleView
            MemoryTableStore(incarnation, State = past[max 0 (past.Count - 2 - context.Random.Next 4)])
        else
            this.Latest()

    member _.CompactChangelog() = oldest <- reader.Revision + 1L

    /// Ends all feeds and watches.
    member _.Reopen() : unit =
        machine <- TableMachine(store, site)
        generation <- generation + 1
        context.After(TimeSpan.Zero, fun () -> waiting.Fail(ObjectDisposedException name))

    /// Commits and applies a command. Returns whether it took a revision.
    member _.Apply(command: TableCommand, expected: Expected option) : bool =
        let before = this.Applied
        execute (this.Tamper command)
        let after = this.Applied

        if after.Revision = before.Revision then
            oracle.Count Seen.SkippedCommand
        else
            context.Tell(fun () -> $"{this}: {command.GetType().Name}, revision {after.Revision}, compacted {after.Compacted}")
            if not (command :? ReplicatedBatch || command :? InstallCommand) then oracle.Wrote(name, before, after, expected)
            oracle.Shows(this, before, after, this.Content)
            if after.Staging.IsStaged then past.Add store.State
            context.After(TimeSpan.Zero, fun () -> waiting.Arrive reader.Revision)

        after.Revision <> before.Revision

    /// Answers whether the command took effect, or None if that is unknown.
    member _.Propose(command: TableCommand, expected: Expected option, answer: bool option -> unit) : unit =
        let commit longest answer = context.After(context.While longest, fun () -> answer (Some(this.Apply(command, expected))))

        if context.Happens 20 then
            let fault = context.Choose [| Seen.LostCommand; Seen.LateCommand; Seen.DoubledCommand |]
            oracle.Count fault
            if fault <> Seen.LostCommand then commit 1500 ignore
            if fault = Seen.DoubledCommand then commit 40 answer else context.After(context.While 300, fun () -> answer None)
        else
            commit 40 answer

    override _.ToString() = $"{name}#{incarnation.Number} at site {site.ToByteArray()[0]}"

    interface ITableReader with
        member _.Revision = reader.Revision
        member _.Epoch = reader.Epoch
        member _.Compacted = reader.Compacted
        member _.Break = reader.Break
        member _.Staging = reader.Staging
        member _.Times = reader.Times
        member _.Get(key, withValue) = reader.Get(key, withValue)
        member _.OpenView() = reader.OpenView()

        member _.ReadChain revision =
            if revision < min oldest reader.Revision then ChainRead(false, ChainHash(), oldest) else reader.ReadChain revision

        member _.OpenChanges(from, parts) =
            let changes, opened, floor = reader.OpenChanges(from, parts), generation, oldest

            { new IChangeReader with
                member _.BytesLeft = 0L

                member _.Read maxBytes =
                    ObjectDisposedException.ThrowIf(opened <> generation, this)
                    if from < floor then ChangelogRead.Compacted floor else changes.Read maxBytes }

    interface ITableGroup with
        member _.ProposeAsync(command, _) =
            let outcome = TaskCompletionSource<ProposalOutcome>()

            let translate answer =
                match answer with
                | Some isApplied -> ProposalOutcome.Applied(ReplicatedResult(reader.Revision, isApplied))
                | None -> ProposalOutcome.Failed(GroupFailure.Unknown, "the leader has changed")

            this.OnPulled command
            this.Propose(command, None, translate >> outcome.SetResult)
            ValueTask<ProposalOutcome> outcome.Task

        member _.WaitForRevisionAsync(revision, token) =
            if revision <= reader.Revision then ValueTask.CompletedTask else ValueTask(waiting.Wait(revision, token))

        member _.GroupId = incarnation.Number
        member _.Reader = this
        member _.Term = 1L
        member _.LeaderNodeId = 1L
        member _.ReadBarrierAsync _ = ValueTask<BarrierOutcome>(BarrierOutcome())
        member _.DisposeAsync() = ValueTask.CompletedTask
        member _.Fault = null
        member _.Withheld = null
        member _.Status = raise (NotSupportedException())
        member _.OpenViewAsync(_, _) = raise (NotSupportedException())
        member _.LastQuorumContactAsync _ = raise (NotSupportedException())
        member _.MoveLeaderAsync(_, _) = raise (NotSupportedException())
