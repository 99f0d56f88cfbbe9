using Regatta.Core;

namespace Regatta.RaftLog.Log;

// Reads entries: to load the log at start, to replicate them to followers, and to apply them to the table.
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
            CheckAgainst(applied);
            _commit = Math.Max(_hard.SnapshotIndex, applied.Index);
            Trace?.Opened(group, _hard, _last, TermAtCore(_last), _commit);
        }
    }

    /// <summary>
    /// Loads a stopped group's log in order to install a snapshot with <see cref="SwitchAsync(in StateSwitch)"/>. The log must be opened
    /// again before the group uses it.
    /// </summary>
    /// <exception cref="InvalidDataException">The log is damaged. The message says where, and what to do.</exception>
    public void OpenForSwitch()
    {
        lock (_gate)
        {
            Load();
            _commit = _hard.SnapshotIndex;
        }
    }

    /// <summary>
    /// Reads the entries from index <c>from</c> through <c>to</c>, but stops at <see cref="MaxReadBytes"/>. For a non-empty range, it may
    /// also return entries after <c>to</c>, so that a lagging follower can catch up with one message and one sync.
    /// </summary>
    /// <param name="isExact">If true, no entries past the requested range are returned.</param>
    public LogRead Read(long from, long to, bool isExact)
    {
        while (true)
        {
            LogRead read;
            lock (_gate)
            {
                read = new LogRead(null, _hard.SnapshotIndex, _hard.SnapshotTerm);
                if (from > to)
                    return read with { Entries = [] };
                if (to > _last)
                    throw new ArgumentOutOfRangeException(nameof(to), to, $"Group {group}: the log ends at {_last}.");
                if (_tail.Contains(from))
                    return read with { Entries = FromTail(from, isExact ? to : _last, MaxReadBytes) };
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
            to = _commit;
            if (from > to)
                return [];
            if (_tail.Contains(from))
                return FromTail(from, to, maxBytes);
        }

        // A missing entry means damage, because committed entries are never truncated, and are not compacted before they are applied.
        return TryReadStore(from, to, maxBytes) ?? throw store.Damaged(group, $"entry {from}", "it is missing");
    }

    private List<StoredEntry> FromTail(long from, long to, long maxBytes)
    {
        List<StoredEntry> entries = [];
        long bytes = 0;
        for (long index = from; index <= Math.Min(to, _tail.Last); index++)
        {
            StoredEntry entry = _tail[index];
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
        _hard = stored ?? default;
        _terms.Clear();
        _members.Clear();
        if (_hard.Members is { } members)
            _members.Add((_hard.SnapshotIndex, GroupMembers.Decode(members)));
        _term = _hard.Term;
        _vote = _hard.Vote;
        _last = _hard.SnapshotIndex;
        _tail.Restart(_hard.SnapshotIndex + 1);
        _sizes.Restart(_hard.SnapshotIndex);
        long previous = _hard.SnapshotTerm;
        store.Scan(
            group, _hard.SnapshotIndex + 1, long.MaxValue - 1, (index, record) => Load(index, record, stored is not null, ref previous));
    }

    private bool Load(long index, byte[] record, bool isKnown, ref long previousTerm)
    {
        if (!isKnown)
            throw store.Damaged(group, $"entry {index}", "the group has entries, but no record of its term and snapshot index");
        if (index != _last + 1)
            throw store.Damaged(group, $"entry {_last + 1}", $"it is missing; the next one there is {index}");
        long term = LogRecord.Term(record);
        if (term < previousTerm)
            throw store.Damaged(group, $"entry {index}", $"its term {term} is lower than its predecessor's, {previousTerm}");
        if (term > _hard.Term)
            throw store.Damaged(group, $"entry {index}", $"its term {term} is higher than the group's, {_hard.Term}");
        if (_terms.Count == 0 || term > _terms[^1].Term)
            _terms.Add((index, term));
        previousTerm = term;
        Push(record, Task.CompletedTask, null);
        while (_tail.Bytes > store.Options.TailCacheBytes && _tail.Count > 1)
            _tail.DropFirst();
        return true;
    }

    private void CheckAgainst(in AppliedState applied)
    {
        if (applied.Index < _hard.SnapshotIndex)
            throw store.Damaged(
                group, $"entry {applied.Index + 1}", $"the table's state on disk needs it, but the log starts after {_hard.SnapshotIndex}");
        if (applied.Index > _last)
            throw store.Damaged(group, $"entry {_last + 1}", $"it is missing; the table's state on disk is already at {applied.Index}");
        long term = TermAtCore(applied.Index);
        if (applied.Index > 0 && term != applied.Term)
            throw store.Damaged(group, $"entry {applied.Index}", $"its term is {term}, but the table applied it in term {applied.Term}");
    }
}

/// <summary>The result of reading a range of a Raft log: the entries, or the point up to which the log was compacted.</summary>
/// <param name="Entries">The entries, or null if the first requested entry was compacted.</param>
/// <param name="SnapshotIndex">Index of the last compacted entry.</param>
/// <param name="SnapshotTerm">The term of the last compacted entry.</param>
internal readonly record struct LogRead(List<StoredEntry>? Entries, long SnapshotIndex, long SnapshotTerm);
