namespace Regatta.Testing.Tables

open System
open System.Runtime.InteropServices
open System.Threading
open Regatta.Core
open Regatta.Core.Changes
open Regatta.Core.Queries

/// All that a store holds, at one moment: kept, it is a snapshot; put back, it is a restore.
[<NoComparison>]
type MemoryState =
    internal
        {
            Rows: Row array
            Changes: Map<struct (int64 * int), byte array>
            Hidden: Map<int64, byte array>
            /// Key, the revision that has replaced its record, and that record's header; newest first.
            Replaced: (byte array * int64 * RecordHeader) list
            /// TTL and granting index by id.
            Leases: Map<int64, int64 * int64>
            /// The keys of each lease in hex, which sorts as their bytes do.
            LeaseKeys: Map<int64, Set<string>>
            LeaseCheckpoints: Map<int64, LeaseCheckpoint>
            LeaseClock: LeaseClock
            /// The changelog was compacted below this revision.
            Floor: int64
            Applied: AppliedState
        }

    member state.Position = state.Applied

    /// The same content at another position.
    member state.At(position: AppliedState) = { state with Applied = position }

[<NoComparison>]
type private Write =
    | PutRow of Row
    | DeleteRow of byte array
    | DeleteRows of first: byte array * last: byte array
    | AppendChange of struct (int64 * int) * byte array
    | Replace of key: byte array * revision: int64 * RecordHeader
    | SetHidden of id: int64 * byte array
    | SetLease of id: int64 * ttl: int64 * granted: int64
    | SetLeaseAttachment of id: int64 * key: string * isAttached: bool
    | SetLeaseCheckpoint of id: int64 * LeaseCheckpoint
    | SetLeaseClock of LeaseClock

[<Sealed>]
type private MemoryBatch(handles: HandleCounter, growth: TableSizeCounter | null) =
    let writes = ResizeArray<Write>()
    let mutable disposed = false
    do handles.Acquire()

    let add write =
        if disposed then raise (ObjectDisposedException "batch")

        writes.Add write

    member _.Writes = writes

    interface ITableBatch with
        member _.Put(key, header, value) = add (PutRow { Key = key.ToArray(); Header = header; Value = value.ToArray() })
        member _.RecordOldVersion(key, revision, replaced) = add (Replace(key.ToArray(), revision, replaced))
        member _.SizeDelta = growth
        member _.SetLease(id, ttl, granted) = add (SetLease(id, ttl, granted))
        member _.SetLeaseAttachment(id, key, hasLease) = add (SetLeaseAttachment(id, Convert.ToHexString key, hasLease))
        member _.SetLeaseCheckpoint(id, checkpoint) = add (SetLeaseCheckpoint(id, checkpoint))
        member _.SetLeaseClock clock = add (SetLeaseClock clock)
        member _.Delete key = add (DeleteRow(key.ToArray()))
        member _.DeleteRange(first, last) = add (DeleteRows(first.ToArray(), last.ToArray()))
        member _.SetHiddenRecord(id, value) = add (SetHidden(id, value.ToArray()))
        member _.AppendChange(revision, part, record) = add (AppendChange(struct (revision, part), record.ToArray()))

        member _.Dispose() =
            if not disposed then
                disposed <- true
                handles.Release()

/// An in-memory table store for tests: simple, and stricter about wrong use than the real one. One writer, readers on any thread.
[<Sealed>]
type MemoryTableStore(incarnation: Incarnation) =
    let handles = HandleCounter()

    [<VolatileField>]
    let mutable state =
        { Rows = [||]
          Changes = Map.empty
          Hidden = Map.empty
          Replaced = []
          Leases = Map.empty
          LeaseKeys = Map.empty
          LeaseCheckpoints = Map.empty
          LeaseClock = LeaseClock()
          Floor = 1L
          Applied = AppliedState(0L, 0L, 0L, incarnation, ChainHash()) }

    let mutable closing = new CancellationTokenSource()
    let mutable replacements = 0
    let mutable savesBefore = 0L
    let mutable leaseChanges = LeaseChangeTracker()
    let mutable leasesRead = 0L
    let mutable leaseKeysRead = 0
    do leaseChanges.Stop()
    let mutable size: TableSizeCounter | null = null

    let current () = if closing.IsCancellationRequested then raise (TableClosedException "The store is closed.") else state

    let attachedTo lease (leaseKeys: Map<int64, Set<string>>) = defaultArg (leaseKeys.TryFind lease) Set.empty

    let keysOf (snapshot: MemoryState) lease =
        [| for key in attachedTo lease snapshot.LeaseKeys -> ReadOnlyMemory(Convert.FromHexString key) |]

    let latest =
        lazy
            (new MemoryView((fun () -> state.Rows), (fun () -> state.Applied.Revision), Map.empty, handles, false, CancellationToken.None)
            :> ITableView)

    let write (rows: ResizeArray<Row>) changes write =
        match write with
        | AppendChange(position, record) ->
            if Map.containsKey position changes then invalidOp $"revision and part {position} are in the changelog already"

            Map.add position record changes
        | Replace _
        | SetHidden _
        | SetLeaseAttachment _
        | SetLeaseCheckpoint _
        | SetLeaseClock _
        | SetLease _ -> changes
        | PutRow row ->
            let position = Rows.lowerBound rows (ReadOnlySpan row.Key)

            if position < rows.Count && rows[position].Key.AsSpan().SequenceEqual(ReadOnlySpan row.Key) then
                rows[position] <- row
            else
                rows.Insert(position, row)

            changes
        | DeleteRow key ->
            let position = Rows.lowerBound rows (ReadOnlySpan key)

            if position < rows.Count && rows[position].Key.AsSpan().SequenceEqual(ReadOnlySpan key) then rows.RemoveAt position

            changes
        | DeleteRows(first, last) ->
            let isInRange (row: Row) =
                row.Key.AsSpan().SequenceCompareTo(ReadOnlySpan first) >= 0
                && row.Key.AsSpan().SequenceCompareTo(ReadOnlySpan last) <= 0

            rows.RemoveAll isInRange |> ignore
            changes

    let writeHidden hidden write =
        match write with
        | SetHidden(id, value) -> Map.add id value hidden
        | _ -> hidden

    let writeReplaced replaced write =
        match write with
        | Replace(key, revision, header) -> (key, revision, header) :: replaced
        | _ -> replaced

    let writeLease leases write =
        match write with
        | SetLease(id, 0L, _) -> Map.remove id leases
        | SetLease(id, ttl, granted) -> Map.add id (ttl, granted) leases
        | _ -> leases

    let writeLeaseKey leaseKeys write =
        match write with
        | SetLeaseAttachment(id, key, isAttached) ->
            let keys = attachedTo id leaseKeys |> (if isAttached then Set.add key else Set.remove key)
            if keys.IsEmpty then Map.remove id leaseKeys else Map.add id keys leaseKeys
        | _ -> leaseKeys

    let writeLeaseCheckpoint checkpoints write =
        match write with
        | SetLeaseCheckpoint(id, checkpoint) when checkpoint.Scope = 0L -> Map.remove id checkpoints
        | SetLeaseCheckpoint(id, checkpoint) -> Map.add id checkpoint checkpoints
        | _ -> checkpoints

    let writeLeaseClock clock write =
        match write with
        | SetLeaseClock next -> next
        | _ -> clock

    let changedLease write =
        match write with
        | SetLease(id, _, _) -> Some id
        | _ -> None

    let leaseOf (snapshot: MemoryState) id (ttl, granted) keys =
        leasesRead <- leasesRead + 1L
        TableLease(id, ttl, granted, keys, Checkpoint = defaultArg (snapshot.LeaseCheckpoints.TryFind id) (LeaseCheckpoint()))

    let withPosition (applied: AppliedState) index term owner =
        AppliedState(
            index,
            term,
            applied.Revision,
            owner,
            applied.Chain,
            Epoch = applied.Epoch,
            Compacted = applied.Compacted,
            Break = applied.Break,
            Staging = applied.Staging
        )

    /// The changelog from a revision and part on.
    let changesFrom (struct (first: int64, firstPart: int)) =
        let keep (struct (revision, part) as at) record later =
            if revision > first || (revision = first && part >= firstPart) then (at, record) :: later else later

        if first > state.Applied.Revision then [] else Map.foldBack keep state.Changes []

    /// Whether earlier revisions can be read.
    member val KeepsHistory = false with get, set

    /// All of the store as it stands; setting it is what a crash or a restore does.
    member _.State
        with get () = state
        and set value =
            state <- value
            leaseChanges.Stop()

    /// Replaces the state with a snapshot of another site, like an installation in the log. It has no changelog.
    member _.Install(other: MemoryState, index, term) =
        state <-
            { other with
                Changes = Map.empty
                LeaseClock = LeaseClock()
                Applied = withPosition other.Applied index term other.Applied.Incarnation }

        leaseChanges.Stop()

    /// Starts from a copy of another table's files, including its changelog.
    member _.CopyFrom(other: MemoryState) = state <- { other with Applied = withPosition other.Applied 1L 1L incarnation }

    /// Installs a snapshot as the real store does: readers of the changelog fail, and views keep the former state unless they are ended.
    member _.Replace(next: MemoryState, endsViews: bool) =
        let previous = closing
        state <- next
        replacements <- replacements + 1
        leaseChanges.Stop()
        size <- null

        if endsViews then
            closing <- new CancellationTokenSource()
            previous.CancelAsync() |> ignore

    /// Reads fail from now on.
    member _.Close() = closing.CancelAsync() |> ignore

    member _.IsClosed = closing.IsCancellationRequested

    /// Deletes the changelog up to a revision.
    member _.DeleteHistory(through: int64) =
        savesBefore <- max savesBefore (through + 1L)

        state <-
            { state with
                Floor = max state.Floor (through + 1L)
                Changes = state.Changes |> Map.filter (fun (struct (revision, _)) _ -> revision > through) }

    /// Keeps so many revisions of the changelog.
    member store.CompactChangelog(retained: int64) = store.CompactChangelog(retained, Int64.MaxValue)

    /// Also keeps all revisions from `pinned` on.
    member store.CompactChangelog(retained: int64, pinned: int64) : unit =
        if int64 state.Changes.Count >= retained / 2L then
            let revisions = [| for struct (revision, _) in state.Changes.Keys -> revision |] |> Array.distinct |> Array.rev

            let floorFor (count: int64) =
                if count = 0L then state.Applied.Revision + 1L
                elif count < revisions.Length then revisions[int count] + 1L
                else state.Floor

            savesBefore <- floorFor (retained / 2L)
            store.DeleteHistory(min (floorFor retained) pinned - 1L)

    /// Views, cursors and batches that are not disposed yet.
    member _.OpenHandles = handles.OpenCount

    /// Records that views and cursors have read so far.
    member _.RecordsRead = handles.ReadCount

    /// Leases that were read so far.
    member _.LeasesRead = leasesRead

    /// How many keys of single leases were read.
    member _.LeaseKeysRead = leaseKeysRead

    /// The changelog from a revision on, by revision and part.
    member _.Changes from =
        state.Changes
        |> Map.toSeq
        |> Seq.filter (fun (struct (revision, _), _) -> revision >= from)
        |> Seq.map (fun (struct (revision, part), record) -> struct (revision, part, record))
        |> Seq.toArray

    interface ITableStore with
        member _.Applied = state.Applied
        member store.KeepsHistory = store.KeepsHistory
        member _.LatestView = latest.Value
        member _.CountLeases() = state.Leases.Count
        member _.CountLeaseKeys id = (attachedTo id state.LeaseKeys).Count
        member _.IsAttached(id, key) = (attachedTo id state.LeaseKeys).Contains(Convert.ToHexString key)
        member _.NewBatch() = new MemoryBatch(handles, size)

        /// Saving must do no harm even if nothing is compacted.
        member _.SaveValuesBeforeRevision = max savesBefore (state.Applied.Revision / 2L)

        member _.Write(batch, next) =
            match batch with
            | :? MemoryBatch as batch ->
                if next.Index <= state.Applied.Index then invalidOp $"index {next.Index} does not come after {state.Applied.Index}"

                let rows = ResizeArray state.Rows
                let changes = batch.Writes |> Seq.fold (write rows) state.Changes

                state <-
                    { Rows = rows.ToArray()
                      Leases = Seq.fold writeLease state.Leases batch.Writes
                      LeaseKeys = Seq.fold writeLeaseKey state.LeaseKeys batch.Writes
                      LeaseCheckpoints = Seq.fold writeLeaseCheckpoint state.LeaseCheckpoints batch.Writes
                      LeaseClock = Seq.fold writeLeaseClock state.LeaseClock batch.Writes
                      Replaced = Seq.fold writeReplaced state.Replaced batch.Writes
                      Floor = state.Floor
                      Changes = changes
                      Hidden = Seq.fold writeHidden state.Hidden batch.Writes
                      Applied = next }

                leaseChanges.Add(Seq.choose changedLease batch.Writes)
            | other -> invalidArg (nameof batch) $"a {other.GetType().Name} is not a batch of this store"

    interface ITableReader with
        member _.Revision = state.Applied.Revision
        member _.Epoch = state.Applied.Epoch
        member _.CompactRevision = state.Applied.Compacted
        member _.Break = state.Applied.Break
        member _.RevisionScheme = state.Applied.Staging
        member _.IsPendingDeleteOrReplace = state.Applied.IsPendingDeleteOrReplace

        member _.Get(key, withValue) =
            let read = current ()

            match Rows.tryFind read.Rows key with
            | ValueSome row ->
                let value = if withValue then ReadOnlyMemory(Array.copy row.Value) else ReadOnlyMemory.Empty
                PointReadResult(read.Applied.Revision, true, row.Header, value)
            | ValueNone -> PointReadResult(read.Applied.Revision, false, RecordHeader(), ReadOnlyMemory.Empty)

        member _.OpenView() =
            let snapshot = current ()
            new MemoryView((fun () -> snapshot.Rows), (fun () -> snapshot.Applied.Revision), snapshot.Hidden, handles, true, closing.Token)

        member store.OpenViewAt(revision) : ITableView | null =
            let snapshot = current ()
            let oldest = if snapshot.Floor > 1L then min snapshot.Applied.Revision (max snapshot.Floor savesBefore) else 0L

            if not store.KeepsHistory || snapshot.Applied.Staging.ToStoredRevision revision < oldest then
                null
            else
                let values = PreviousValueLookup(fun () -> store :> ITableReader)
                let rows = ResizeArray(snapshot.Rows |> Array.filter (fun row -> row.Header.ModRevision <= revision))

                for key, replaced, header in snapshot.Replaced do
                    if header.ModRevision <= revision && revision < replaced then
                        match values.Find(ReadOnlyMemory key, header.ModRevision, replaced) with
                        | null -> raise (RevisionCompactedException $"the changelog has lost a value of revision {header.ModRevision}")
                        | found -> write rows Map.empty (PutRow { Key = key; Header = header; Value = found.Value.ToArray() }) |> ignore

                let past = rows.ToArray()
                new MemoryView((fun () -> past), (fun () -> revision), snapshot.Hidden, handles, true, closing.Token)

        member _.ReadLeases withKeys =
            let snapshot = current ()

            [| for KeyValue(id, lease) in snapshot.Leases -> leaseOf snapshot id lease (if withKeys then keysOf snapshot id else [||]) |]

        member _.ReadLease id : TableLease | null =
            let snapshot = current ()

            match snapshot.Leases.TryFind id with
            | Some lease -> leaseOf snapshot id lease [||]
            | None -> null

        member _.ReadLeaseKeys id =
            let keys = keysOf (current ()) id
            leaseKeysRead <- leaseKeysRead + keys.Length
            keys

        member _.ScanLeaseKeys(id, visit) =
            let mutable next = ReadOnlyMemory [| 0uy |]

            for key in keysOf (current ()) id do
                if not next.IsEmpty && KeyRange.From(next).Contains key.Span then
                    leaseKeysRead <- leaseKeysRead + 1
                    next <- visit.Invoke key

        member _.LeaseCount = state.Leases.Count
        member _.ReadLeaseClock() = (current ()).LeaseClock
        member _.LastApplied = state.Applied

        member _.TrackLeaseChanges() =
            leaseChanges.Stop()
            leaseChanges <- LeaseChangeTracker()
            leaseChanges

        member _.SizeCounter = size

        member store.StartCountingSize counter =
            size <- counter
            (store :> ITableReader).OpenView()

        member _.ReadChainHash revision =
            let snapshot = state

            if revision < 0L || revision > snapshot.Applied.Revision then
                raise (ArgumentOutOfRangeException(nameof revision, revision, $"the store is at {snapshot.Applied.Revision}"))

            // A closed store still knows its last position.
            if revision <> 0L && revision <> snapshot.Applied.Revision then current () |> ignore

            let isRetained = revision = 0L || revision >= min snapshot.Floor snapshot.Applied.Revision

            let chain =
                if revision = 0L || not isRetained then
                    ChainHash()
                elif revision = snapshot.Applied.Revision then
                    snapshot.Applied.Chain
                // As in the real store, a skipped revision has the hash of the next one.
                else
                    ChangeCodec.ReadChainHash(ReadOnlyMemory(snd (List.head (changesFrom (struct (revision, 0))))))

            ChainHashLookup(isRetained, chain, min snapshot.Floor snapshot.Applied.Revision)

        member _.RevisionTimes = Array.empty

        member _.OpenChanges(from, parts) =
            let next, opened = ref (struct (from, 0)), replacements

            { new IChangeReader with
                member _.UnreadBytes = changesFrom next.Value |> List.sumBy (fun (_, record) -> int64 record.Length)

                member _.Read maxBytes =
                    let snapshot, struct (nextRevision, _) = current (), next.Value
                    if opened <> replacements then raise (TableClosedException "The store is closed.")

                    let records =
                        changesFrom next.Value
                        |> Seq.filter (fun (struct (_, part), record) -> ChangeCodec.MatchesFilter(part, ReadOnlySpan record, parts))
                        |> Seq.map (fun (struct (revision, part), record) -> StoredChange(revision, part, ReadOnlyMemory record))
                        |> Seq.scan (fun (bytes, _) record -> bytes + record.Record.Length, ValueSome record) (0, ValueNone)
                        |> Seq.choose (fun (bytes, record) ->
                            record |> ValueOption.map (fun record -> bytes, record) |> ValueOption.toOption)
                        |> Seq.indexed
                        |> Seq.takeWhile (fun (index, (bytes, _)) -> index = 0 || bytes <= maxBytes)
                        |> Seq.map (fun (_, (_, record)) -> record)
                        |> Seq.toArray

                    if nextRevision < snapshot.Floor then
                        ChangelogRead.Compacted snapshot.Floor :> ChangelogRead
                    elif Array.isEmpty records then
                        ChangelogRead.CaughtUp() :> ChangelogRead
                    else
                        let last = Array.last records
                        let more = struct (last.Revision, last.Part + 1)

                        let isWanted (struct (revision, part), record: byte array) =
                            revision = last.Revision && ChangeCodec.MatchesFilter(part, ReadOnlySpan record, parts)

                        next.Value <- if List.exists isWanted (changesFrom more) then more else struct (last.Revision + 1L, 0)
                        ChangelogRead.Records(ImmutableCollectionsMarshal.AsImmutableArray records) }
