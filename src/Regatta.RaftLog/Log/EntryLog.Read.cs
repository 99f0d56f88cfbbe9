using Regatta.Core;

namespace Regatta.RaftLog.Log;

internal sealed partial class EntryLog
{
    /// <summary>
    /// The maximum size of one log read, and so of one AppendEntries message. Limited because a message that times out must be resent in
    /// full.
    /// </summary>
    public const long MaxReadBytes = 4 << 20;

    /// <summary>
    /// Loads the log from disk and validates it. No entry may be missing or damaged, terms must never decrease, and the log must agree with
    /// the table's last applied entry.
    /// </summary>
    /// <param name="applied">The table's applied index and term, as stored on disk.</param>
    /// <exception cref="InvalidDataException">
    /// The log is damaged or does not match the table. The message says where, and what to do.
    /// </exception>
    public void Open(AppliedState applied)
    {
        lock (_gate)
        {
            Load();
            CheckAgainstAppliedState(applied);
            Trace?.RecordOpened(group, _hardState, _lastIndex, TermAtCore(_lastIndex), applied.Index);
            _storedCommitIndex = LoadCommitIndex();
            _commitIndex = Math.Max(applied.Index, _storedCommitIndex);
            if (_commitIndex > applied.Index)
                Trace?.RecordCommitted(group, _commitIndex);
        }
    }

    /// <summary>
    /// Loads a stopped group's log in order to install a snapshot with <see cref="InstallSnapshotAsync(in SnapshotMetadata)"/>. The log
    /// must be opened again before the group uses it.
    /// </summary>
    /// <exception cref="InvalidDataException">The log is damaged. The message says where, and what to do.</exception>
    public void OpenForSnapshotInstall()
    {
        lock (_gate)
        {
            Load();
            _commitIndex = _hardState.SnapshotIndex;
        }
    }

    /// <summary>
    /// Reads the entries from index <c>from</c> through <c>to</c>, but stops at <see cref="MaxReadBytes"/>. For a non-empty range, it may
    /// also return entries after <c>to</c>, so that a lagging follower can catch up with one message and one sync.
    /// </summary>
    /// <param name="isExact">If true, no entries past the requested range are returned.</param>
    public LogReadResult Read(long from, long to, bool isExact)
    {
        while (true)
        {
            LogReadResult read;
            lock (_gate)
            {
                read = new LogReadResult(null, _hardState.SnapshotIndex, _hardState.SnapshotTerm);
                if (from > to)
                    return read with { Entries = [] };
                if (to > _lastIndex)
                    throw new ArgumentOutOfRangeException(nameof(to), to, $"Group {group}: the log ends at {_lastIndex}.");
                if (_tailCache.Contains(from))
                    return read with { Entries = ReadTail(from, isExact ? to : _lastIndex, MaxReadBytes) };
            }

            if (from <= read.SnapshotIndex)
                return read;
            // Read the disk outside the lock, because it is slow. Retry if the log was compacted or truncated in the meantime.
            if (TryReadStore(from, to, MaxReadBytes) is { } entries)
                return read with { Entries = entries };
        }
    }

    /// <summary>
    /// Reads committed entries for applying, starting at <paramref name="from"/>. Stops at about <paramref name="maxBytes"/>, but returns
    /// at least one entry if any is available.
    /// </summary>
    public List<StoredEntry> ReadCommitted(long from, long maxBytes)
    {
        long to;
        lock (_gate)
        {
            to = _commitIndex;
            if (from > to)
                return [];
            if (_tailCache.Contains(from))
                return ReadTail(from, to, maxBytes);
        }

        // A missing entry means damage, because committed entries are never truncated, and are not compacted before they are applied.
        return TryReadStore(from, to, maxBytes) ?? throw store.DamageError(group, $"entry {from}", "it is missing");
    }

    private List<StoredEntry> ReadTail(long from, long to, long maxBytes)
    {
        List<StoredEntry> entries = [];
        long bytes = 0;
        for (long index = from; index <= Math.Min(to, _tailCache.LastIndex); index++)
        {
            StoredEntry entry = _tailCache[index];
            bytes += entry.Record.Length;
            if (bytes > maxBytes && entries.Count > 0)
                break;
            entries.Add(entry);
        }

        return entries;
    }

    private List<StoredEntry>? TryReadStore(long from, long to, long maxBytes)
    {
        List<StoredEntry> entries = [];
        long bytes = 0;
        store.Scan(group, from, to, (index, record) =>
        {
            bytes += record.Length;
            if (index != from + entries.Count || (bytes > maxBytes && entries.Count > 0))
                return false;
            entries.Add(new StoredEntry(record, Task.CompletedTask, null));
            return true;
        });
        return entries.Count == 0 ? null : entries;
    }

    private void Load()
    {
        HardState? stored = store.ReadHardState(group);
        _hardState = stored ?? default;
        _termRuns.Clear();
        _memberChanges.Clear();
        if (_hardState.Members is { } members)
            _memberChanges.Add((_hardState.SnapshotIndex, GroupMembers.Decode(members)));
        _term = _hardState.Term;
        _vote = _hardState.Vote;
        _lastIndex = _hardState.SnapshotIndex;
        _tailCache.Reset(_hardState.SnapshotIndex + 1);
        _sizes.Reset(_hardState.SnapshotIndex);
        long previousTerm = _hardState.SnapshotTerm;
        store.Scan(
            group, _hardState.SnapshotIndex + 1, long.MaxValue - 1,
            (index, record) => LoadEntry(index, record, stored is not null, ref previousTerm));
    }

    private bool LoadEntry(long index, byte[] record, bool hasHardState, ref long previousTerm)
    {
        if (!hasHardState)
            throw store.DamageError(group, $"entry {index}", "the group has entries, but no record of its term and snapshot index");
        if (index != _lastIndex + 1)
            throw store.DamageError(group, $"entry {_lastIndex + 1}", $"it is missing; the next one there is {index}");
        long term = LogRecord.ReadTerm(record);
        if (term < previousTerm)
            throw store.DamageError(group, $"entry {index}", $"its term {term} is lower than its predecessor's, {previousTerm}");
        if (term > _hardState.Term)
            throw store.DamageError(group, $"entry {index}", $"its term {term} is higher than the group's, {_hardState.Term}");
        if (_termRuns.Count == 0 || term > _termRuns[^1].Term)
            _termRuns.Add((index, term));
        previousTerm = term;
        AddToTail(record, Task.CompletedTask, null);
        while (_tailCache.Bytes > store.Options.TailCacheBytes && _tailCache.Count > 1)
            _tailCache.EvictFirst();
        return true;
    }

    private void CheckAgainstAppliedState(in AppliedState applied)
    {
        if (applied.Index < _hardState.SnapshotIndex)
            throw store.DamageError(
                group, $"entry {applied.Index + 1}",
                $"the table's state on disk needs it, but the log starts after {_hardState.SnapshotIndex}");
        if (applied.Index > _lastIndex)
            throw store.DamageError(
                group, $"entry {_lastIndex + 1}", $"it is missing; the table's state on disk is already at {applied.Index}");
        long term = TermAtCore(applied.Index);
        if (applied.Index > 0 && term != applied.Term)
            throw store.DamageError(
                group, $"entry {applied.Index}", $"its term is {term}, but the table applied it in term {applied.Term}");
    }
}

/// <param name="Entries">The entries, or null if the first requested entry was compacted.</param>
internal readonly record struct LogReadResult(List<StoredEntry>? Entries, long SnapshotIndex, long SnapshotTerm);
