using System.Runtime.InteropServices;

namespace Regatta.RaftLog.Log;

// Appends entries that this node proposes or receives from a leader, and updates the log when a snapshot is installed.
internal sealed partial class EntryLog
{
    /// <summary>
    /// Appends an entry that this node proposes as the leader. The entry is visible in the log immediately, and is synced later.
    /// <see cref="CommitAsync"/> waits for that sync.
    /// </summary>
    /// <param name="record">
    /// The encoded entry. This method fills in its checksum. The caller must have reserved its size with <see cref="ReserveAsync"/>.
    /// </param>
    /// <returns>The entry's index.</returns>
    /// <exception cref="StaleTermException">The entry's term is not the current term. Nothing was appended.</exception>
    /// <exception cref="IOException">The log has failed. The entry was not added in memory, but might have reached the disk.</exception>
    public long Append(byte[] record, ProposedEntry? proposal)
    {
        long index;
        string? abandoned;
        lock (_gate)
        {
            long term = LogRecord.Term(record);
            if (term != _hard.Term || term < 1)
            {
                store.Budget.Release(record.Length);
                throw new StaleTermException(group, term, _hard.Term);
            }

            index = _last + 1;
            LogRecord.Seal(record, group, index);
            Task durable = store.Enqueue(LogOp.Put(group, index, record));
            // From here on a failure means an unknown outcome, because the entry can reach the disk even if the sync fails.
            if (proposal is not null)
                proposal.IsInLog = true;
            // Throw if the log has already failed, so that the followers never get an entry that this node does not have.
            if (durable.IsFaulted)
                durable.GetAwaiter().GetResult();
            Push(record, durable, proposal);
            abandoned = _abandoned;
        }

        if (abandoned is not null)
            proposal?.Waiters.Lost(abandoned);
        return index;
    }

    /// <summary>
    /// Appends entries sent by a leader. Skips entries that are already in the log (same index and term), so that a late or repeated
    /// message cannot truncate committed entries. If an existing entry conflicts with a new one, the log is truncated from that index. The
    /// truncation and the new entries are written atomically.
    /// </summary>
    /// <param name="records">
    /// The encoded entries. This method fills in their checksums. The caller must have reserved their size with <see cref="ReserveAsync"/>.
    /// </param>
    /// <returns>A task that completes when all the entries are synced, including those that were skipped.</returns>
    public Task AppendFromLeader(ReadOnlySpan<byte[]> records, long start)
    {
        List<StoredEntry>? replaced = null;
        Task durable;
        lock (_gate)
        {
            int known = Check(records, start);
            Release(records[..known]);
            durable = known == records.Length
                ? DurableAtCore(start + known - 1)
                : Replace(records[known..], start + known, out replaced);
        }

        Lose(replaced);
        return durable;
    }

    /// <summary>
    /// Installs a snapshot: records its database as the table's current one, and compacts the log up to its index. Both happen in one
    /// write, so the table and the log still match after a crash. Later entries are kept only if the log contains the snapshot's last entry
    /// with the same term. Completes when the write is synced.
    /// </summary>
    /// <exception cref="InvalidOperationException">
    /// The log is already compacted past the snapshot's index, or the snapshot conflicts with a committed entry. Nothing was changed.
    /// </exception>
    public Task SwitchAsync(in StateSwitch next)
    {
        List<StoredEntry>? replaced = null;
        Task durable;
        lock (_gate)
        {
            bool keep = !next.IsOtherHistory && ThrowUnlessItFits(next);
            LogOp delete = LogOp.Delete(
                group, next.IsOtherHistory ? 1 : _hard.SnapshotIndex + 1, keep ? next.Index : Math.Max(_last, next.Index));
            if (next.LeaderTerm > _hard.Term)
                _hard = _hard with { Term = next.LeaderTerm, Vote = next.Vote };
            _hard = _hard with { SnapshotIndex = next.Index, SnapshotTerm = next.Term, State = next.State ?? _hard.State };
            if (!keep)
                _members.Clear();
            SetFirstMembers(next.Index, keep ? MembersAtCore(next.Index) : next.Members);
            durable = store.Enqueue(delete, LogOp.Put(group, _hard));
            if (keep)
                KeepAfter(next.Index);
            else
                replaced = RestartAt(next.Index);
            if (_commit < next.Index || next.IsOtherHistory)
                Volatile.Write(ref _commit, next.Index);
        }

        Lose(replaced);
        return durable;
    }

    /// <summary>
    /// Records that the table's data has moved to a new database. The last entry applied to that database must already be committed in this
    /// log. Completes when the record is synced.
    /// </summary>
    /// <param name="state">The id of the new database.</param>
    public Task SwitchAsync(UInt128 state)
    {
        lock (_gate)
        {
            _hard = _hard with { State = state };
            return store.Enqueue(LogOp.Put(group, _hard));
        }
    }

    /// <summary>
    /// Reserves space for a record in the budget for unsynced bytes, which all groups share. Waits if too little is free, so that a slow
    /// disk delays proposals instead of exhausting memory.
    /// </summary>
    public ValueTask ReserveAsync(long bytes, CancellationToken cancellationToken) => store.Budget.TakeAsync(bytes, cancellationToken);

    /// <summary>Throws if the snapshot is older than the start of the log, or conflicts with a committed entry.</summary>
    /// <returns>True if the log contains the snapshot's last entry, so that the entries after it can be kept.</returns>
    private bool ThrowUnlessItFits(in StateSwitch next)
    {
        if (next.Index < _hard.SnapshotIndex)
            throw new InvalidOperationException(
                $"Group {group}: the snapshot is at {next.Index}, but the log starts after {_hard.SnapshotIndex}; "
                    + "a newer snapshot is needed.");
        if (next.Index <= _last && TermAtCore(next.Index) == next.Term)
            return true;
        return next.Index > _commit
            ? false
            : throw new InvalidOperationException($"Group {group}: a snapshot at {next.Index} disagrees with a committed entry.");
    }

    /// <summary>Throws, leaving the log unchanged, if appending the records would create a gap or an invalid sequence of terms.</summary>
    /// <returns>How many of the records the log already has.</returns>
    private int Check(ReadOnlySpan<byte[]> records, long start)
    {
        try
        {
            int known = CountKnown(records, start);
            if (known < records.Length)
                CheckTerms(records[known..], start + known);
            return known;
        }
        catch
        {
            Release(records);
            throw;
        }
    }

    private int CountKnown(ReadOnlySpan<byte[]> records, long start)
    {
        if (start > _last + 1)
            throw new ArgumentOutOfRangeException(
                nameof(start), start, $"Group {group}: the log ends at {_last}; entries must follow it without a gap.");
        int known = 0;
        for (; known < records.Length && start + known <= _last; known++)
        {
            long index = start + known;
            if (index > _commit && TermAtCore(index) != LogRecord.Term(records[known]))
                break;
        }

        return known;
    }

    private Task Replace(ReadOnlySpan<byte[]> records, long start, out List<StoredEntry>? replaced)
    {
        replaced = null;
        List<LogOp> ops = new(records.Length + 1);
        if (start <= _last)
        {
            ops.Add(LogOp.Delete(group, start, _last));
            replaced = _tail.RemoveFrom(start);
            _sizes.Truncate(start - 1, replaced.Sum(entry => (long)entry.Record.Length));
            _members.RemoveAll(change => change.Index >= start);
            Volatile.Write(ref _last, start - 1);
        }

        for (int i = 0; i < records.Length; i++)
        {
            LogRecord.Seal(records[i], group, start + i);
            ops.Add(LogOp.Put(group, start + i, records[i]));
        }

        Task durable = store.Enqueue(CollectionsMarshal.AsSpan(ops));
        foreach (byte[] record in records)
            Push(record, durable, null);
        return durable;
    }

    private void CheckTerms(ReadOnlySpan<byte[]> records, long start)
    {
        long previous = TermAtCore(start - 1);
        foreach (byte[] record in records)
        {
            long term = LogRecord.Term(record);
            if (term < Math.Max(previous, 1) || term > _hard.Term)
                throw new InvalidOperationException(
                    $"Group {group}: an entry of term {term} cannot follow one of term {previous} in term {_hard.Term}.");
            previous = term;
        }
    }

    private void Push(byte[] record, Task durable, ProposedEntry? proposal)
    {
        _tail.Add(new StoredEntry(record, durable, proposal));
        _sizes.Append(_last + 1, record.Length);
        NoteMembers(_last + 1, record);
        Volatile.Write(ref _last, _last + 1);
    }

    private void KeepAfter(long index)
    {
        _tail.DropThrough(index);
        _sizes.Compact(index);
    }

    private List<StoredEntry> RestartAt(long index)
    {
        List<StoredEntry> replaced = _tail.RemoveFrom(_tail.First);
        _tail.Restart(index + 1);
        _sizes.Restart(index);
        Volatile.Write(ref _last, index);
        return replaced;
    }

    private void Release(ReadOnlySpan<byte[]> records)
    {
        foreach (byte[] record in records)
            store.Budget.Release(record.Length);
    }

    private static void Lose(List<StoredEntry>? replaced)
    {
        foreach (StoredEntry entry in replaced ?? [])
            entry.Proposal?.Waiters.Lost("another node became the leader before the write was committed");
    }
}

/// <summary>Thrown when an entry is proposed in a term that is not the log's current one. Nothing was appended.</summary>
internal sealed class StaleTermException(long group, long term, long current)
    : InvalidOperationException($"Group {group}: term {term} is over, the current one is {current}.");
