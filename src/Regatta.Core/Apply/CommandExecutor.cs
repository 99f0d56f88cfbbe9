using System.Collections.Immutable;
using System.Diagnostics;
using Regatta.Core.Admission;
using Regatta.Core.Changes;
using Regatta.Core.Codecs;
using Regatta.Core.Queries;

namespace Regatta.Core.Apply;

/// <summary>
/// Executes the commands of one or more Raft entries in order, and collects their changes in one atomic write batch. Each command sees the
/// changes of earlier ones.
/// </summary>
/// <remarks>
/// A command gets the next revision and extends the history hash even if it changes nothing; <c>TableCommand</c> lists the exceptions.
/// Results are built only if a caller is waiting for them, and never affect the table's state.
/// </remarks>
/// <param name="siteId">Id of this node's site. Client writes are rejected unless this site is the leader site.</param>
internal sealed partial class CommandExecutor(WriteOverlayView view, int pageBytes, Guid siteId)
{
    /// <summary>
    /// A range delete writes a range tombstone only if it removes more keys than this. Smaller ranges are deleted key by key, because every
    /// range tombstone slows the store down.
    /// </summary>
    private const int MaxPointDeletes = 1000;

    private readonly ChangeWriter _changes = new();
    private readonly ByteWriter _lastDeletedKey = new(64);
    private ITableBatch? _batch;
    private Incarnation _incarnation;
    private long _saveValuesBeforeRevision;
    private bool _keepsHistory;

    private bool _isApplyingReplicated;

    public LeaseIndex Leases { get; } = new();

    /// <inheritdoc cref="TableStateMachine.OnTracedWrite"/>
    public Action<Incarnation, long, ActivityContext>? OnTracedWrite { private get; set; }

    /// <inheritdoc cref="TableStateMachine.OnBatchSkipped"/>
    public Action<long, ReplicatedBatch>? OnBatchSkipped { private get; set; }

    public long Revision => view.Revision;

    /// <summary>
    /// Whether the write batch has copied so many old keys and values to the changelog that it should be written to the store before
    /// another entry is applied.
    /// </summary>
    public bool IsBatchFull => _changes.IsBatchFull;

    public ChainHash Chain { get; private set; }

    public SiteEpoch Epoch { get; private set; }

    public long CompactRevision { get; private set; }

    public HistoryBreak Break { get; private set; }

    public bool IsPendingDeleteOrReplace { get; private set; }

    public (long Index, long Term) CurrentEntry { private get; set; }

    private bool IsLeaderSite => Epoch.Number == 0 || Epoch.Site == siteId;

    private bool AcceptsWrites => IsLeaderSite && !RevisionScheme.IsStaged;

    private ITableBatch Batch => _batch ?? throw new InvalidOperationException("No step is being applied.");

    /// <param name="saveValuesBefore">
    /// Values written before this revision are copied to the changelog when they are overwritten or deleted, because their original
    /// changelog records might soon be compacted.
    /// </param>
    public void Begin(ITableView stored, ITableBatch batch, in AppliedState applied, long saveValuesBefore, bool keepsHistory)
    {
        _saveValuesBeforeRevision = saveValuesBefore;
        _keepsHistory = keepsHistory;
        CompactRevision = applied.Compacted;
        Break = applied.Break;
        RevisionScheme = applied.Staging;
        IsPendingDeleteOrReplace = applied.IsPendingDeleteOrReplace;
        _changes.BeginBatch();
        _batch = batch;
        view.Begin(stored);
        view.Revision = applied.Revision;
        _incarnation = applied.Incarnation;
        Epoch = applied.Epoch;
        Chain = applied.Revision == 0 ? ChainHash.Seed(applied.Incarnation) : applied.Chain;
    }

    /// <summary>Call this after the batch has been written to the store.</summary>
    public void OnWritten()
    {
        view.CacheWrittenHeaders();
        Leases.OnWritten();
    }

    /// <summary>Releases the batch and the pending writes, whether or not they were written to the store.</summary>
    public void ReleaseBatch()
    {
        view.DiscardPendingWrites();
        _changes.TrimBuffer();
        _batch = null;
    }

    public CommandResult? Execute(in PutFields put, bool wantResult) =>
        AcceptsWrites ? Apply(put, wantResult) : CreateNotLeaderSiteResult(wantResult);

    public CommandResult? Execute(TableCommand command, bool wantResult) => command switch
    {
        ReplicatedBatch batch => Apply(batch, wantResult),
        EpochCommand epoch => ApplyIfValid(epoch, wantResult),
        BreakCommand historyBreak => ApplyIfValid(historyBreak, wantResult),
        ReleaseCommand release => ApplyIfValid(release, wantResult),
        CompactCommand compact => ToResult(Compact(compact), wantResult),
        MarkRetiringCommand => MarkRetiring(wantResult),
        GrantLeaseCommand grant => AcceptsWrites ? ToResult(Grant(grant), wantResult) : CreateNotLeaderSiteResult(wantResult),
        CheckpointLeasesCommand checkpoint => ToResult(Checkpoint(checkpoint), wantResult),
        _ => AcceptsWrites ? Apply(command, wantResult) : CreateNotLeaderSiteResult(wantResult),
    };

    private NotLeaderSiteResult? CreateNotLeaderSiteResult(bool wantResult) => wantResult ? new NotLeaderSiteResult(Revision) : null;

    private PutResult? Apply(in PutFields put, bool wantResult)
    {
        BeginRevision();
        KeyRecord? previous = Put(put.Key, put.Value, wantResult && put.WantPrevious);
        EndRevision(put.Origin);
        return wantResult ? new PutResult(Revision, previous) : null;
    }

    private CommandResult? Apply(TableCommand command, bool wantResult)
    {
        if (command is PutCommand put)
            return Apply(new PutFields(put.Key, put.Value, put.WantPrevious, put.Origin), wantResult);
        if (command is BreakCommand historyBreak)
            return Write(historyBreak);
        if (command is ReleaseCommand release)
            return Write(release);
        long previousRevision = Revision;
        BeginRevision();
        CommandResult? result = command switch
        {
            DeleteRangeCommand delete => DeleteRange(delete, wantResult),
            TxnCommand txn => Txn(txn, wantResult),
            RevokeLeaseCommand revoke => Revoke(revoke, wantResult),
            DummyCommand => wantResult ? new DummyResult(Revision) : null,
            EpochCommand epoch => Write(epoch),
            // A valid InstallCommand never gets here: it has a log entry to itself, and is handled before the state machine runs.
            InstallCommand => throw new InvalidDataException("a snapshot installation must be the only command in its entry"),
            _ => throw new InvalidOperationException($"{command.GetType().Name} is not executed here."),
        };
        if (Revision > previousRevision)
            EndRevision(command.Origin);
        return result;
    }

    private CommandResult? ToResult(TxnRefusal? refusal, bool wantResult)
    {
        if (!wantResult)
            return null;
        if (refusal is { } reason)
            return new TxnRefusedResult(Revision, reason);
        return new AcceptedResult(Revision);
    }

    private TxnRefusal? Compact(CompactCommand command)
    {
        if (command.Revision > Revision)
            return TxnRefusal.FutureRevision;
        if (command.Revision <= CompactRevision)
            return TxnRefusal.Compacted;
        CompactRevision = command.Revision;
        return null;
    }

    private CommandResult? MarkRetiring(bool wantResult)
    {
        IsPendingDeleteOrReplace = true;
        return ToResult(refusal: null, wantResult);
    }

    private ReplicatedResult? ApplyIfValid(EpochCommand command, bool wantResult)
    {
        // Start the epoch only if it is newer than the current one, so that a duplicate command has no effect. Unless the promotion is
        // forced, only the current leader site may start it.
        bool isValid = command.Epoch > Epoch && command.Incarnation == _incarnation && (command.Epoch.IsForced || IsLeaderSite);
        if (isValid)
            Apply(AlignToRevisionSlot(command), wantResult: false);
        return wantResult ? new ReplicatedResult(Revision, isValid) : null;
    }

    private CommandResult? Write(EpochCommand command)
    {
        _changes.WriteEpoch(command);
        if (command.Incarnation == _incarnation)
            Epoch = command.Epoch;
        return null;
    }

    private ReplicatedResult? ApplyIfValid(BreakCommand command, bool wantResult)
    {
        bool isValid = IsValid(command);
        if (isValid)
            Write(AlignToRevisionSlot(command));
        return wantResult ? new ReplicatedResult(Revision, isValid) : null;
    }

    private bool IsValid(BreakCommand command)
    {
        if (command.Incarnation != _incarnation)
            return false;
        if (command.TargetRevision <= Revision || command.PreviousBreakRevision != Break.Revision)
            return false;

        bool entersForcedEpoch = command.Epoch > Epoch && command.Epoch.IsForced;
        return IsLeaderSite || entersForcedEpoch;
    }

    private CommandResult? Write(BreakCommand command)
    {
        Break = new HistoryBreak(command.TargetRevision, RevisionBeforeBreak: Revision, EarlierBreakRevision: Break.Revision);
        view.Revision = CompactRevision = command.TargetRevision;
        _changes.Begin(Chain, Revision);
        _changes.WriteHistoryBreak(command, Break.RevisionBeforeBreak);
        if (command.Incarnation == _incarnation && command.Epoch > Epoch)
            Epoch = command.Epoch;
        Leases.MarkAllUnrenewable(Batch);
        EndRevision(origin: null);
        return null;
    }

    private ReplicatedResult? Apply(ReplicatedBatch batch, bool wantResult)
    {
        bool isNext = batch.Follows(_incarnation, Revision);
        if (isNext)
        {
            _isApplyingReplicated = true;
            foreach (TableCommand command in batch.Commands)
                Apply(command, wantResult: false);
            _isApplyingReplicated = false;
        }
        else
        {
            OnBatchSkipped?.Invoke(CurrentEntry.Index, batch);
        }

        return wantResult ? new ReplicatedResult(Revision, isNext) : null;
    }

    private void BeginRevision()
    {
        view.Revision++;
        _changes.Begin(Chain, Revision);
    }

    private void EndRevision(CommandOrigin? origin)
    {
        if (Leases.HasShrunk)
            Leases.RemoveEmptied(LeaseScope, Batch);
        if (origin?.Trace is { } trace)
            OnTracedWrite?.Invoke(_incarnation, Revision, trace);
        Chain = _changes.End(origin, Batch, Revision);
    }

    private DeleteRangeResult? DeleteRange(DeleteRangeCommand delete, bool wantResult)
    {
        DeletedRecords deleted = Delete(delete.Range, wantResult && delete.WantPrevious);
        if (!wantResult)
            return null;
        return new DeleteRangeResult(Revision, deleted.GetReportedCount(delete.WantPrevious, delete.WantCount), deleted.Previous);
    }

    /// <summary>
    /// Executes a transaction. Its compares see the state before the transaction, and each operation sees the effects of earlier
    /// operations.
    /// </summary>
    private CommandResult? Txn(TxnCommand txn, bool wantResult)
    {
        ChosenTxnBranch branch = ChosenTxnBranch.Choose(view, txn);
        if (txn.IsEtcd && branch.Validate(view, Leases, Revision - 1, CompactRevision) is { } refusal)
        {
            view.Revision--;
            return wantResult ? new TxnRefusedResult(Revision, refusal) : null;
        }

        ScanBudget work = TxnCostEstimator.ScanBudgetAtApply;
        ImmutableArray<TxnOpResult> responses = ExecuteOps(branch, wantResult ? new PageBudget(pageBytes) : null, ref work);
        if (txn.IsEtcd && _changes.IsEmpty)
            view.Revision--;
        return wantResult ? new TxnResult(Revision, branch.Succeeded, responses) : null;
    }

    /// <returns>The result of each operation, or an empty array if no caller is waiting for the response.</returns>
    private ImmutableArray<TxnOpResult> ExecuteOps(ChosenTxnBranch branch, PageBudget? budget, ref ScanBudget work)
    {
        var responses = budget is null ? null : ImmutableArray.CreateBuilder<TxnOpResult>(branch.Operations.Length);
        int nestedIndex = 0;
        foreach (TxnOp operation in branch.Operations)
        {
            TxnOpResult? response =
                operation is TxnOp.Txn
                    ? ExecuteNested(branch.NestedBranches[nestedIndex++], budget, ref work)
                    : ExecuteOp(operation, budget, ref work);
            responses?.Add(response!);
        }

        return responses?.MoveToImmutable() ?? [];
    }

    private TxnOpResult.Txn ExecuteNested(ChosenTxnBranch branch, PageBudget? budget, ref ScanBudget work) =>
        new(branch.Succeeded, ExecuteOps(branch, budget, ref work));

    /// <param name="budget">The space left in the response. Null if no caller is waiting, in which case no result is created.</param>
    /// <param name="work">How much more data the transaction's range reads may scan. Writes are not limited.</param>
    private TxnOpResult? ExecuteOp(TxnOp operation, PageBudget? budget, ref ScanBudget work)
    {
        switch (operation)
        {
            case TxnOp.Put put:
                KeyRecord? previous = Put(put, budget is not null && put.WantPrevious);
                return budget is null ? null : new TxnOpResult.Put(previous);
            case TxnOp.DeleteRange delete:
                DeletedRecords deleted = Delete(delete.Keys, budget is not null && delete.WantPrevious);
                if (budget is null)
                    return null;
                return new TxnOpResult.DeleteRange(deleted.GetReportedCount(delete.WantPrevious, delete.WantCount), deleted.Previous);
            case TxnOp.Range range:
                return budget is null ? null : Range(range, budget, ref work);
            case TxnOp.Select select:
                return budget is null ? null : TableQueries.EtcdRange(view, select);
            default:
                throw new InvalidOperationException($"{operation.GetType().Name} is not executed here.");
        }
    }

    /// <summary>
    /// Reads a range. Returns a partial result with <c>more</c> set if the response is full or the scan limit is reached.
    /// </summary>
    private TxnOpResult.Range Range(TxnOp.Range range, PageBudget budget, ref ScanBudget work)
    {
        using RangeScan scan = new(view, TableQueries.ToQuery(range));
        // A single key is always looked up, or the reply could not say whether it exists.
        ScanBudget unlimited = new(long.MaxValue);
        scan.Advance(budget, ref range.Keys.IsSingle ? ref unlimited : ref work);
        return TableQueries.ToResult(scan.Take());
    }

    private KeyRecord? Put(ReadOnlyMemory<byte> key, ReadOnlyMemory<byte> value, bool wantPrevious, long lease = 0)
    {
        Batch.SizeDelta?.Add(TableSizeCounter.SizeOfRecord(key.Length, value.Length) - SizeOf(key.Span));
        KeyRecord? previous = wantPrevious ? Find(key) : null;
        RecordHeader header = view.Put(key, value, lease, value.Length >= Batch.MinSeparateValueBytes, out RecordHeader replaced);
        if (replaced.ModRevision != 0)
            KeepOldVersion(key.Span, replaced, cursor: null);
        Batch.Put(key.Span, header, value.Span);
        if ((replaced.LeaseId | lease) != 0)
            Leases.MoveKey(key, replaced.LeaseId, lease, Batch, removeIfEmpty: _isApplyingReplicated);
        _changes.Put(key, value, header, replaced.ModRevision, lease == 0 ? 0 : Leases.TtlOf(lease));
        return previous;
    }

    private KeyRecord? Put(TxnOp.Put put, bool wantPrevious)
    {
        long lease = put.LeaseId;
        if (put.IgnoreLease && view.TryGetHeader(put.Key.Span, out RecordHeader currentHeader))
            lease = currentHeader.LeaseId;
        // A put replicated from another site carries its lease's TTL, so that this site can create the lease. If we already have that lease
        // ID with a different TTL, replace it. It is left over from an earlier lease, because revoking a lease that has no keys is not
        // replicated.
        if (put.LeaseTtl > 0 && Leases.TtlOf(lease) != put.LeaseTtl)
            Leases.Grant(lease, put.LeaseTtl, CurrentEntry.Index, Batch);
        // Find can return null here, because an earlier operation in this transaction might have deleted the key.
        return Put(put.Key, put.IgnoreValue ? Find(put.Key)?.Value ?? default : put.Value, wantPrevious, lease);
    }

    private DeletedRecords Delete(KeyRange range, bool wantPrevious)
    {
        if (range.IsSingle)
            return DeleteKey(range.Start, wantPrevious);
        return DeleteRange(range, wantPrevious);
    }

    private DeletedRecords DeleteKey(ReadOnlyMemory<byte> key, bool wantPrevious)
    {
        Batch.SizeDelta?.Add(-SizeOf(key.Span));
        KeyRecord? previous = wantPrevious ? Find(key) : null;
        if (!view.Delete(key, out RecordHeader replaced))
            return new DeletedRecords(0, []);
        Batch.Delete(key.Span);
        KeepOldVersion(key.Span, replaced, cursor: null);
        if (replaced.LeaseId != 0)
            Leases.MoveKey(key, replaced.LeaseId, 0, Batch, removeIfEmpty: _isApplyingReplicated);
        _changes.Delete(key, replaced.ModRevision);
        return new DeletedRecords(1, previous is null ? [] : [previous]);
    }

    private DeletedRecords DeleteRange(KeyRange range, bool wantPrevious)
    {
        if (range.IsEmpty)
            return new DeletedRecords(0, []);
        long count = 0;
        ImmutableArray<KeyRecord>.Builder? previous = wantPrevious ? ImmutableArray.CreateBuilder<KeyRecord>() : null;
        using (ITableCursor cursor = view.Scan(range))
        {
            for (; cursor.MoveNext(); count++)
            {
                if (count < MaxPointDeletes)
                {
                    Batch.Delete(cursor.Key);
                }
                else
                {
                    _lastDeletedKey.Reset();
                    cursor.Key.CopyTo(_lastDeletedKey.Reserve(cursor.Key.Length));
                }

                KeepOldVersion(cursor.Key, cursor.Header, cursor);
                if (cursor.Header.LeaseId != 0)
                    Leases.MoveKey(cursor.Key.ToArray(), cursor.Header.LeaseId, 0, Batch, removeIfEmpty: _isApplyingReplicated);
                _changes.AddRemovedKey(cursor.Key, cursor.Header.ModRevision, Batch, Revision);
                Batch.SizeDelta?.Add(-TableSizeCounter.SizeOfRecord(cursor.Key.Length, cursor.ValueLength));
                previous?.Add(RecordCopy.Of(cursor.Key, cursor.Header, cursor.Value));
            }
        }

        if (count > MaxPointDeletes)
            Batch.DeleteRange(range.Start.Span, _lastDeletedKey.Written);
        // Mark the range as deleted even if it had no keys, so that later scans can skip the store's old tombstones in that range.
        view.DeleteRange(range);
        if (count > 0)
            _changes.DeleteRange(range, count, Batch, Revision);
        return new DeletedRecords(count, previous?.DrainToImmutable() ?? []);
    }

    private long SizeOf(ReadOnlySpan<byte> key) =>
        ((ITableView)view).GetValueLength(key) is { } valueBytes ? TableSizeCounter.SizeOfRecord(key.Length, valueBytes) : 0;

    private KeyRecord? Find(ReadOnlyMemory<byte> key)
    {
        if (!view.TryGet(key.Span, out RecordHeader header, out ReadOnlyMemory<byte> value))
            return null;
        return new KeyRecord(key.ToArray(), header, value);
    }

    /// <param name="Previous">Empty unless requested.</param>
    private readonly record struct DeletedRecords(long Count, ImmutableArray<KeyRecord> Previous)
    {
        /// <summary>As in Go Regatta, the count is 0 unless the request set Count or PrevKv.</summary>
        public long GetReportedCount(bool wantPrevious, bool wantCount) => wantPrevious || wantCount ? Count : 0;
    }
}
