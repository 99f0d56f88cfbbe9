using System.Collections.Immutable;

namespace Regatta.Raft.Core;

/// <summary>
/// An in-memory index of a Raft log's terms and membership changes, from <see cref="Start"/> to <see cref="Last"/>. It starts at the
/// snapshot's last entry, or at 0 if there is no snapshot. Terms are run-length encoded, so even a long log takes only a few bytes. Not
/// thread-safe.
/// </summary>
public sealed class LogIndex
{
    /// <summary>
    /// Each term in the log, with the index of its first entry. The oldest term is listed with the index <see cref="Start"/>.
    /// </summary>
    private readonly List<(long First, long Term)> _runs;

    /// <summary>The memberships in the log, each with its entry's index. The first is the snapshot's membership.</summary>
    private readonly List<(long Index, Membership Membership)> _memberships;

    /// <param name="start">Index of the last entry that the snapshot covers.</param>
    /// <param name="term">The term of the snapshot's last entry, or 0 if there is no snapshot.</param>
    /// <param name="membership">
    /// The membership as of the snapshot (see <see cref="EntryHeader"/>). Empty if this node has not received one yet.
    /// </param>
    /// <param name="headers">The headers of the entries after the snapshot.</param>
    public LogIndex(long start, long term, Membership membership, params IEnumerable<EntryHeader> headers)
    {
        ArgumentNullException.ThrowIfNull(headers);
        Start = Last = start;
        _runs = [(start, term)];
        _memberships = [(start, membership)];
        foreach (EntryHeader header in headers)
            Append(header);
    }

    public LogIndex(LogIndex other)
    {
        Start = other.Start;
        Last = other.Last;
        _runs = [.. other._runs];
        _memberships = [.. other._memberships];
    }

    public long Start { get; private set; }

    public long Last { get; private set; }

    public long LastTerm => _runs[^1].Term;

    /// <summary>The newest membership in the log, whether committed or not.</summary>
    public Membership Membership => _memberships[^1].Membership;

    /// <summary>The index of the entry that introduced the current <see cref="Membership"/>.</summary>
    public long MembershipIndex => _memberships[^1].Index;

    /// <summary>Returns the term of the entry at the given index.</summary>
    /// <exception cref="ArgumentOutOfRangeException">The index is less than <c>Start</c> or greater than <c>Last</c>.</exception>
    public long TermAt(long index)
    {
        ArgumentOutOfRangeException.ThrowIfLessThan(index, Start);
        ArgumentOutOfRangeException.ThrowIfGreaterThan(index, Last);
        int at = _runs.Count - 1;
        while (_runs[at].First > index)
            at--;
        return _runs[at].Term;
    }

    public Membership MembershipAt(long index)
    {
        ArgumentOutOfRangeException.ThrowIfLessThan(index, Start);
        return _memberships.FindLast(change => change.Index <= index).Membership;
    }

    /// <summary>
    /// Returns the headers of the entries from <paramref name="first"/> to <paramref name="last"/> inclusive. The range can be empty.
    /// </summary>
    public ImmutableArray<EntryHeader> Headers(long first, long last)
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
        Last++;
        if (header.Term > LastTerm)
            _runs.Add((Last, header.Term));
        if (!header.Membership.IsEmpty)
            _memberships.Add((Last, header.Membership));
    }

    /// <summary>Removes the entry at <paramref name="index"/> and all after it.</summary>
    internal void TruncateFrom(long index)
    {
        ArgumentOutOfRangeException.ThrowIfLessThanOrEqual(index, Start);
        Last = Math.Min(Last, index - 1);
        _runs.RemoveAll(run => run.First >= index);
        _memberships.RemoveAll(change => change.Index >= index);
    }

    /// <summary>Drops the entries up to <paramref name="index"/>, but remembers the term and membership at that index.</summary>
    internal void CompactTo(long index)
    {
        if (index <= Start)
            return;
        (long term, Membership membership) = (TermAt(index), MembershipAt(index));
        Start = index;
        _runs.RemoveAll(run => run.First <= index);
        _runs.Insert(0, (index, term));
        _memberships.RemoveAll(change => change.Index <= index);
        _memberships.Insert(0, (index, membership));
    }

    /// <summary>Discards the whole log, and restarts it after a snapshot with the given index, term and membership.</summary>
    internal void Restart(long start, long term, Membership membership)
    {
        Start = Last = start;
        _runs.Clear();
        _runs.Add((start, term));
        _memberships.Clear();
        _memberships.Add((start, membership));
    }
}
