using System.Collections.Immutable;

namespace Regatta.Raft.Core;

/// <summary>
/// An in-memory index of a Raft log's terms and membership changes, from <see cref="SnapshotIndex"/> to <see cref="LastIndex"/>. It starts
/// at the snapshot's last entry, or at 0 if there is no snapshot. Terms are run-length encoded, so even a long log takes only a few bytes.
/// Not thread-safe.
/// </summary>
public sealed class LogTermIndex
{
    /// <summary>
    /// Each term in the log, with the index of its first entry. The oldest term is listed with the index <see cref="SnapshotIndex"/>.
    /// </summary>
    private readonly List<(long First, long Term)> _termRuns;

    /// <summary>The memberships in the log, each with its entry's index. The first is the snapshot's membership.</summary>
    private readonly List<(long Index, Membership Membership)> _memberships;

    /// <param name="term">The term of the snapshot's last entry, or 0 if there is no snapshot.</param>
    /// <param name="membership">
    /// The membership as of the snapshot (see <see cref="EntryHeader"/>). Empty if this node has not received one yet.
    /// </param>
    /// <param name="headers">The headers of the entries after the snapshot.</param>
    public LogTermIndex(long snapshotIndex, long term, Membership membership, params IEnumerable<EntryHeader> headers)
    {
        ArgumentNullException.ThrowIfNull(headers);
        SnapshotIndex = LastIndex = snapshotIndex;
        _termRuns = [(snapshotIndex, term)];
        _memberships = [(snapshotIndex, membership)];
        foreach (EntryHeader header in headers)
            Append(header);
    }

    public LogTermIndex(LogTermIndex other)
    {
        SnapshotIndex = other.SnapshotIndex;
        LastIndex = other.LastIndex;
        _termRuns = [.. other._termRuns];
        _memberships = [.. other._memberships];
    }

    public long SnapshotIndex { get; private set; }

    public long LastIndex { get; private set; }

    public long LastTerm => _termRuns[^1].Term;

    /// <summary>The newest membership in the log, whether committed or not.</summary>
    public Membership Membership => _memberships[^1].Membership;

    public long MembershipIndex => _memberships[^1].Index;

    /// <exception cref="ArgumentOutOfRangeException">
    /// The index is less than <c>SnapshotIndex</c> or greater than <c>LastIndex</c>.
    /// </exception>
    public long TermAt(long index)
    {
        ArgumentOutOfRangeException.ThrowIfLessThan(index, SnapshotIndex);
        ArgumentOutOfRangeException.ThrowIfGreaterThan(index, LastIndex);
        int position = _termRuns.Count - 1;
        while (_termRuns[position].First > index)
            position--;
        return _termRuns[position].Term;
    }

    public Membership MembershipAt(long index)
    {
        ArgumentOutOfRangeException.ThrowIfLessThan(index, SnapshotIndex);
        return _memberships.FindLast(change => change.Index <= index).Membership;
    }

    /// <summary>
    /// Returns the headers of the entries from <paramref name="first"/> to <paramref name="last"/> inclusive. The range can be empty.
    /// </summary>
    public ImmutableArray<EntryHeader> GetHeaders(long first, long last)
    {
        if (last < first)
            return [];
        ImmutableArray<EntryHeader>.Builder headers = ImmutableArray.CreateBuilder<EntryHeader>((int)(last - first + 1));
        for (long index = first; index <= last; index++)
            headers.Add(new EntryHeader(TermAt(index), _memberships.Find(change => change.Index == index).Membership));
        return headers.MoveToImmutable();
    }

    /// <exception cref="ArgumentOutOfRangeException">The entry's term is below 1 or below the previous entry's.</exception>
    internal void Append(EntryHeader header)
    {
        ArgumentOutOfRangeException.ThrowIfLessThan(header.Term, Math.Max(LastTerm, 1));
        LastIndex++;
        if (header.Term > LastTerm)
            _termRuns.Add((LastIndex, header.Term));
        if (!header.Membership.IsEmpty)
            _memberships.Add((LastIndex, header.Membership));
    }

    internal void TruncateFrom(long index)
    {
        ArgumentOutOfRangeException.ThrowIfLessThanOrEqual(index, SnapshotIndex);
        LastIndex = Math.Min(LastIndex, index - 1);
        _termRuns.RemoveAll(run => run.First >= index);
        _memberships.RemoveAll(change => change.Index >= index);
    }

    /// <summary>Drops the entries up to <paramref name="index"/>, but remembers the term and membership at that index.</summary>
    internal void CompactTo(long index)
    {
        if (index <= SnapshotIndex)
            return;
        (long term, Membership membership) = (TermAt(index), MembershipAt(index));
        SnapshotIndex = index;
        _termRuns.RemoveAll(run => run.First <= index);
        _termRuns.Insert(0, (index, term));
        _memberships.RemoveAll(change => change.Index <= index);
        _memberships.Insert(0, (index, membership));
    }

    internal void Reset(long snapshotIndex, long term, Membership membership)
    {
        SnapshotIndex = LastIndex = snapshotIndex;
        _termRuns.Clear();
        _termRuns.Add((snapshotIndex, term));
        _memberships.Clear();
        _memberships.Add((snapshotIndex, membership));
    }
}
