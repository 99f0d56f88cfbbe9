using System.Runtime.InteropServices;

namespace Regatta.RaftLog.Log;

internal sealed partial class EntryLog
{
    /// <summary>
    /// Appends an entry that this node proposes as the leader. The entry is visible in the log immediately, and is synced later.
    /// <see cref="CommitAsync"/> waits for that sync.
    /// </summary>
    /// <param name="record">
    /// The encoded entry. This method fills in its checksum. The caller must have reserved its size with
    /// <see cref="ReserveUnsyncedBytesAsync"/>.
    /// </param>
    /// <returns>The entry's index.</returns>
    /// <exception cref="StaleTermException">The entry's term is not the current term. Nothing was appended.</exception>
    /// <exception cref="IOException">The log has failed. The entry was not added in memory, but might have reached the disk.</exception>
    public long Append(byte[] record, ProposedEntry? proposal)
    {
        long index;
        string? abandonReason;
        lock (_gate)
        {
            long term = LogRecord.ReadTerm(record);
            if (term != _hardState.Term || term < 1)
            {
                store.UnsyncedBytesBudget.Release(record.Length);
                throw new StaleTermException(group, term, _hardState.Term);
            }

            index = _lastIndex + 1;
            LogRecord.WriteChecksum(record, group, index);
            Task syncTask = store.Enqueue(LogOp.Put(group, index, record));
            // From here on a failure means an unknown outcome, because the entry can reach the disk even if the sync fails.
            if (proposal is not null)
                proposal.IsInLog = true;
            // Throw if the log has already failed, so that the followers never get an entry that this node does not have.
            if (syncTask.IsFaulted)
                syncTask.GetAwaiter().GetResult();
            AddToTail(record, syncTask, proposal);
            abandonReason = _applyStoppedReason;
        }

        if (abandonReason is not null)
            proposal?.Waiters.OnOutcomeUnknown(abandonReason);
        return index;
    }

    /// <summary>
    /// Appends entries sent by a leader. Skips entries that are already in the log (same index and term), so that a late or repeated
    /// message cannot truncate committed entries. If an existing entry conflicts with a new one, the log is truncated from that index. The
    /// truncation and the new entries are written atomically.
    /// </summary>
    /// <param name="records">
    /// The encoded entries. This method fills in their checksums. The caller must have reserved their size with
    /// <see cref="ReserveUnsyncedBytesAsync"/>.
    /// </param>
    /// <returns>A task that completes when all the entries are synced, including those that were skipped.</returns>
    public Task AppendFromLeader(ReadOnlySpan<byte[]> records, long start)
    {
        List<StoredEntry>? replaced = null;
        Task syncTask;
        lock (_gate)
        {
            int existingCount = ValidateAndCountExisting(records, start);
            ReleaseUnsyncedBytes(records[..existingCount]);
            syncTask = existingCount == records.Length
                ? GetSyncTaskCore(start + existingCount - 1)
                : TruncateAndAppend(records[existingCount..], start + existingCount, out replaced);
        }

        FailProposals(replaced);
        return syncTask;
    }

    /// <summary>
    /// Installs a snapshot: records its database as the table's current one, and compacts the log up to its index. Both happen in one
    /// write, so the table and the log still match after a crash. Later entries are kept only if the log contains the snapshot's last entry
    /// with the same term. Completes when the write is synced.
    /// </summary>
    /// <exception cref="InvalidOperationException">
    /// The log is already compacted past the snapshot's index, or the snapshot conflicts with a committed entry. Nothing was changed.
    /// </exception>
    public Task InstallSnapshotAsync(in SnapshotMetadata snapshot)
    {
        List<StoredEntry>? replaced = null;
        Task syncTask;
        lock (_gate)
        {
            bool keepSuffix = !snapshot.HasDiverged && ValidateAndMatchSnapshot(snapshot);
            LogOp delete = LogOp.Delete(
                group, snapshot.HasDiverged ? 1 : _hardState.SnapshotIndex + 1,
                keepSuffix ? snapshot.Index : Math.Max(_lastIndex, snapshot.Index));
            if (snapshot.LeaderTerm > _hardState.Term)
                _hardState = _hardState with { Term = snapshot.LeaderTerm, Vote = snapshot.Vote };
            _hardState = _hardState with
            {
                SnapshotIndex = snapshot.Index,
                SnapshotTerm = snapshot.Term,
                TableCopyId = snapshot.TableCopyId ?? _hardState.TableCopyId,
            };
            if (!keepSuffix)
                _memberChanges.Clear();
            SetSnapshotMembers(snapshot.Index, keepSuffix ? MembersAtCore(snapshot.Index) : snapshot.Members);
            syncTask = store.Enqueue(delete, LogOp.Put(group, _hardState));
            if (keepSuffix)
                TrimTailCache(snapshot.Index);
            else
                replaced = ResetTo(snapshot.Index);
            if (_commitIndex < snapshot.Index || snapshot.HasDiverged)
                Volatile.Write(ref _commitIndex, snapshot.Index);
        }

        FailProposals(replaced);
        return syncTask;
    }

    /// <summary>
    /// Records that the table's data has moved to a new database. The last entry applied to that database must already be committed in this
    /// log. Completes when the record is synced.
    /// </summary>
    public Task SetTableCopyIdAsync(UInt128 copyId)
    {
        lock (_gate)
        {
            _hardState = _hardState with { TableCopyId = copyId };
            return store.Enqueue(LogOp.Put(group, _hardState));
        }
    }

    /// <summary>
    /// All groups share the budget. Waits if too little is free, so that a slow disk delays proposals instead of exhausting memory.
    /// </summary>
    public ValueTask ReserveUnsyncedBytesAsync(long bytes, CancellationToken cancellationToken) =>
        store.UnsyncedBytesBudget.ReserveAsync(bytes, cancellationToken);

    /// <summary>Throws if the snapshot is older than the start of the log, or conflicts with a committed entry.</summary>
    /// <returns>True if the log contains the snapshot's last entry, so that the entries after it can be kept.</returns>
    private bool ValidateAndMatchSnapshot(in SnapshotMetadata snapshot)
    {
        if (snapshot.Index < _hardState.SnapshotIndex)
            throw new InvalidOperationException(
                $"Group {group}: the snapshot is at {snapshot.Index}, but the log starts after {_hardState.SnapshotIndex}; "
                    + "a newer snapshot is needed.");
        if (snapshot.Index <= _lastIndex && TermAtCore(snapshot.Index) == snapshot.Term)
            return true;
        if (snapshot.Index > _commitIndex)
            return false;
        throw new InvalidOperationException($"Group {group}: a snapshot at {snapshot.Index} disagrees with a committed entry.");
    }

    /// <summary>Throws, leaving the log unchanged, if appending the records would create a gap or an invalid sequence of terms.</summary>
    /// <returns>How many of the records the log already has.</returns>
    private int ValidateAndCountExisting(ReadOnlySpan<byte[]> records, long start)
    {
        try
        {
            int existingCount = CountExisting(records, start);
            if (existingCount < records.Length)
                CheckTerms(records[existingCount..], start + existingCount);
            return existingCount;
        }
        catch
        {
            ReleaseUnsyncedBytes(records);
            throw;
        }
    }

    private int CountExisting(ReadOnlySpan<byte[]> records, long start)
    {
        if (start > _lastIndex + 1)
            throw new ArgumentOutOfRangeException(
                nameof(start), start, $"Group {group}: the log ends at {_lastIndex}; entries must follow it without a gap.");
        int existingCount = 0;
        for (; existingCount < records.Length && start + existingCount <= _lastIndex; existingCount++)
        {
            long index = start + existingCount;
            if (index > _commitIndex && TermAtCore(index) != LogRecord.ReadTerm(records[existingCount]))
                break;
        }

        return existingCount;
    }

    private Task TruncateAndAppend(ReadOnlySpan<byte[]> records, long start, out List<StoredEntry>? replaced)
    {
        replaced = null;
        List<LogOp> ops = new(records.Length + 1);
        if (start <= _lastIndex)
        {
            ops.Add(LogOp.Delete(group, start, _lastIndex));
            replaced = _tailCache.RemoveFrom(start);
            _sizes.Truncate(start - 1, replaced.Sum(entry => (long)entry.Record.Length));
            _memberChanges.RemoveAll(change => change.Index >= start);
            Volatile.Write(ref _lastIndex, start - 1);
        }

        for (int i = 0; i < records.Length; i++)
        {
            LogRecord.WriteChecksum(records[i], group, start + i);
            ops.Add(LogOp.Put(group, start + i, records[i]));
        }

        Task syncTask = store.Enqueue(CollectionsMarshal.AsSpan(ops));
        foreach (byte[] record in records)
            AddToTail(record, syncTask, null);
        return syncTask;
    }

    private void CheckTerms(ReadOnlySpan<byte[]> records, long start)
    {
        long previousTerm = TermAtCore(start - 1);
        foreach (byte[] record in records)
        {
            long term = LogRecord.ReadTerm(record);
            if (term < Math.Max(previousTerm, 1) || term > _hardState.Term)
                throw new InvalidOperationException(
                    $"Group {group}: an entry of term {term} cannot follow one of term {previousTerm} in term {_hardState.Term}.");
            previousTerm = term;
        }
    }

    private void AddToTail(byte[] record, Task syncTask, ProposedEntry? proposal)
    {
        _tailCache.Add(new StoredEntry(record, syncTask, proposal));
        _sizes.Append(_lastIndex + 1, record.Length);
        RecordMembers(_lastIndex + 1, record);
        Volatile.Write(ref _lastIndex, _lastIndex + 1);
    }

    private void TrimTailCache(long index)
    {
        _tailCache.EvictThrough(index);
        _sizes.Compact(index);
    }

    private List<StoredEntry> ResetTo(long index)
    {
        List<StoredEntry> replaced = _tailCache.RemoveFrom(_tailCache.FirstIndex);
        _tailCache.Reset(index + 1);
        _sizes.Reset(index);
        Volatile.Write(ref _lastIndex, index);
        return replaced;
    }

    private void ReleaseUnsyncedBytes(ReadOnlySpan<byte[]> records)
    {
        foreach (byte[] record in records)
            store.UnsyncedBytesBudget.Release(record.Length);
    }

    private static void FailProposals(List<StoredEntry>? replaced)
    {
        foreach (StoredEntry entry in replaced ?? [])
            entry.Proposal?.Waiters.OnOutcomeUnknown("another node became the leader before the write was committed");
    }
}

/// <summary>Thrown when an entry is proposed in a term that is not the log's current one. Nothing was appended.</summary>
internal sealed class StaleTermException(long group, long term, long current)
    : InvalidOperationException($"Group {group}: term {term} is over, the current one is {current}.");
