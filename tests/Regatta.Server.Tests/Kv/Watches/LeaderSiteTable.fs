namespace Regatta.Server.Tests

open System
open System.Collections.Generic
open System.Collections.Immutable
open System.Threading
open System.Threading.Tasks
open FsCheck
open FsCheck.FSharp
open Microsoft.Extensions.Time.Testing
open Regatta
open Regatta.Tables
open Regatta.Testing.Tables

/// A table of a leader site with all its past states, the reference for watches. Its changelog is that of the real state machine.
/// `start`: the initial state, if a table of the same incarnation was restored from a backup.
[<Sealed>]
type LeaderSiteTable private (random: Random, incarnation: Core.Incarnation, start: (Spec.State * Core.ChainHash * MemoryState) list) =
    let store = MemoryTableStore incarnation
    let machine = Core.Apply.TableStateMachine(store, Guid.Empty)
    let states = ResizeArray<struct (Spec.State * Core.ChainHash * MemoryState)>()
    let events = Dictionary<int64, Seen list>()
    let waiting = ResizeArray<int64 * TaskCompletionSource>()
    let reader = store :> Core.ITableReader

    do
        for state, chain, kept in start do
            states.Add(struct (state, chain, kept))
            store.State <- kept

    new(random, incarnation: Core.Incarnation) =
        let spec: Spec.Incarnation = { History = incarnation.History; Number = incarnation.Number }
        let empty = MemoryTableStore incarnation
        LeaderSiteTable(random, incarnation, [ Spec.Table.create spec, Core.ChainHash(), empty.State ])

    member _.Incarnation = incarnation
    member val Time = FakeTimeProvider()
    member _.Revision = reader.Revision

    /// Happens after each read of the changelog with the keys that range deletes removed, before its reader gets on.
    member val AfterRead: unit -> unit = ignore with get, set

    /// The changelog records that all readers have read.
    member val RecordsRead = 0 with get, set

    /// The revision that the table reports for its latest history break.
    member val BreakRevision = 0L with get, set

    /// The first revision that is still in the changelog.
    member val Oldest = 1L with get, set

    /// Compacts the changelog to a random revision, perhaps completely.
    member table.Compact() = table.Oldest <- max table.Oldest (1L + random.NextInt64(table.Revision + 1L))

    /// What the specification says of a revision, and the chain's end there.
    member _.At(revision: int64) =
        let struct (state, chain, _) = states[int revision]
        state, chain

    /// What a revision did, whether the changelog still has it or not.
    member _.Events(revision: int64) =
        match events.TryGetValue revision with
        | true, found -> found
        | _ ->
            let records =
                store.Changes revision
                |> Seq.takeWhile (fun (struct (at, _, _)) -> at = revision)
                |> Seq.map (fun (struct (at, part, record)) -> Core.StoredChange(at, part, ReadOnlyMemory record))

            let found = Seen.ofRecords (List.ofSeq records)
            events.Add(revision, found)
            found

    /// The same table as it was once.
    member _.Restore(revision: int64) =
        let kept = [ for struct (state, chain, kept) in Seq.take (int revision + 1) states -> state, chain, kept ]
        LeaderSiteTable(random, incarnation, kept)

    /// The next command, drawn in view of the state.
    member table.Write() =
        let struct (state, _, _) = states[states.Count - 1]
        let rnd = Rnd(uint64 (random.NextInt64()))
        table.Apply((Gen.sampleWithSeed rnd 50 1 (Spec.Generate.command state))[0])

    member table.Put(key: string) = table.Apply(Spec.Command.Put { Key = Spec.Bytes.OfText key; Value = Spec.Bytes.Empty; PrevKv = false })

    /// Puts so many keys in one revision, or deletes a range of them if they are there.
    member table.WriteMany(count: int) =
        let struct (state, _, _) = states[states.Count - 1]
        let range = Spec.KeyRange.prefix (Spec.Bytes.OfText "b/")
        let padding = String('x', 80)

        let put number : Spec.Op =
            Spec.Op.Put
                { Key = Spec.Bytes.OfText $"b/{number:d5}/{padding}"
                  Value = Spec.Bytes.Empty
                  PrevKv = false }

        table.Apply(
            if state.Entries |> Map.exists (fun key _ -> Spec.KeyRange.contains range key) then
                Spec.Command.Delete { Range = range; PrevKv = false; Count = false }
            else
                Spec.Command.Txn { Compares = []; Success = List.init count put; Failure = [] }
        )

    member private table.Apply(command: Spec.Command) =
        let struct (state, _, _) = states[states.Count - 1]
        let writer = Core.Codecs.EntryWriter()
        writer.Append(Translation.command command)
        let index = (store :> Core.ITableStore).Applied.Index + 1L
        machine.Apply(ReadOnlySpan [| Core.Apply.CommittedEntry(index, 1L, writer.ToPayload(), null) |])
        states.Add(struct (fst (Spec.Table.apply state command), (store :> Core.ITableStore).Applied.Chain, store.State))

        for awaited, waiter in waiting.FindAll(fun (awaited, _) -> awaited <= table.Revision) do
            waiting.Remove((awaited, waiter)) |> ignore
            waiter.TrySetResult() |> ignore

    interface Core.ITableReader with
        member _.Revision = reader.Revision
        member _.Epoch = reader.Epoch
        member table.Break = Core.HistoryBreak(Revision = table.BreakRevision)
        member _.Get(key, withValue) = reader.Get(key, withValue)
        member _.OpenView() = reader.OpenView()

        member table.ReadChainHash revision =
            if revision < table.Oldest && revision < reader.Revision then
                Core.ChainHashLookup(false, Core.ChainHash(), table.Oldest)
            else
                reader.ReadChainHash revision

        member _.RevisionTimes = reader.RevisionTimes

        member table.OpenChanges(from, parts) =
            let changes = reader.OpenChanges(from, parts)
            let next = ref from

            { new Core.IChangeReader with
                member _.UnreadBytes = changes.UnreadBytes

                member _.Read maxBytes =
                    if next.Value < table.Oldest then
                        Core.ChangelogRead.Compacted table.Oldest
                    else
                        let read = changes.Read maxBytes

                        match read with
                        | :? Core.ChangelogRead.Records as records ->
                            next.Value <- records.Items[records.Items.Length - 1].Revision + 1L
                            table.RecordsRead <- table.RecordsRead + records.Items.Length
                        | _ -> ()

                        if parts >= Core.ChangeParts.WithRemovedKeys then table.AfterRead()
                        read }

    interface ITableGroup with
        member _.GroupId = incarnation.Number
        member table.Reader = table
        member _.ReadBarrierAsync _ = ValueTask<BarrierOutcome>(BarrierOutcome())

        member table.WaitForRevisionAsync(revision, token) =
            let waiter = TaskCompletionSource()
            if revision <= table.Revision then waiter.SetResult() else waiting.Add((revision, waiter))
            ValueTask(waiter.Task.WaitAsync token)

        member _.ProposeAsync(_, _) = raise (NotSupportedException())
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
