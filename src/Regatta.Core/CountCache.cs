namespace Regatta.Core;

/// <summary>A range of a table had this many keys at a revision. That stays true, so writes never invalidate it.</summary>
internal sealed class KnownCount(long store, KeyRange keys, long revision, long count)
{
    public long Store => store;

    public KeyRange Keys => keys;

    public long Revision => revision;

    public long Count => count;

    /// <summary>Whether the range is the rest of a longer one, as in a client's second and later pages.</summary>
    public bool IsRest { get; init; }

    /// <summary>Whether a later count was derived from this one, and is likely to be used instead.</summary>
    public bool IsSuperseded { get; set; }
}

/// <summary>Remembers the key counts of recently counted ranges, for all tables of a node, in about 1 MiB at most. Thread-safe.</summary>
public sealed class CountCache
{
    private const int MaxEntries = 256;
    private const int MaxRangeBytes = 4 << 10;

    private readonly Lock _gate = new();

    // Oldest first.
    private readonly List<KnownCount> _entries = [];
    private long _stores;

    /// <summary>Returns a store's part of the cache. A store that replaces it, as in a restore, shares no counts with it.</summary>
    public TableCounts For(ITableReader table) => new(this, Interlocked.Increment(ref _stores), table);

    /// <summary>
    /// Looks for counts whose ranges contain the start of <paramref name="keys"/>, and do not end after it. Returns the one with the
    /// closest range, and the one with the closest revision.
    /// </summary>
    internal KnownCount[] Find(long store, KeyRange keys, long revision)
    {
        KnownCount? byRange = null, byRevision = null;
        lock (_gate)
        {
            foreach (KnownCount known in _entries)
            {
                if (known.Store != store || !known.Keys.Contains(keys.Start.Span) || known.Keys.CompareEnd(keys) > 0)
                    continue;
                if (byRange is null || (Fit(known, byRange), Nearness(known, byRange)).CompareTo((0, 0)) >= 0)
                    byRange = known;
                if (byRevision is null || (Nearness(known, byRevision), Fit(known, byRevision)).CompareTo((0, 0)) >= 0)
                    byRevision = known;
            }
        }

        return byRange is null ? [] : byRange == byRevision ? [byRange] : [byRevision!, byRange];

        static int Fit(KnownCount one, KnownCount other) =>
            one.Keys.CompareEnd(other.Keys) is not 0 and var order ? order : one.Keys.Start.Span.SequenceCompareTo(other.Keys.Start.Span);

        int Nearness(KnownCount one, KnownCount other) => Math.Abs(other.Revision - revision).CompareTo(Math.Abs(one.Revision - revision));
    }

    /// <param name="source">The count that this one was derived from, if any.</param>
    internal void Add(long store, KeyRange keys, long revision, long count, KnownCount? source)
    {
        if (keys.Start.Length + keys.End.Length > MaxRangeBytes)
            return;
        // The bounds can be slices of a request's buffer.
        byte[] start = keys.Start.ToArray();
        KeyRange copy = keys.Kind == KeyRangeKind.From ? KeyRange.From(start) : KeyRange.Interval(start, keys.End.ToArray());
        bool isRest = source is not null && (source.IsRest || !source.Keys.Start.Span.SequenceEqual(start));
        lock (_gate)
        {
            // A second page does not supersede the first, because the next listing starts there again.
            if (source is not null && source.IsRest == isRest)
                source.IsSuperseded = true;
            if (_entries.Count == MaxEntries)
                _entries.Remove(_entries.Find(static known => known.IsSuperseded) ?? CheapestOld());
            _entries.Add(new KnownCount(store, copy, revision, count) { IsRest = isRest });
        }
    }

    internal void Remove(KnownCount known)
    {
        lock (_gate)
            _entries.Remove(known);
    }

    private KnownCount CheapestOld() => _entries.Take(MaxEntries / 2).MinBy(static known => known.Count)!;
}

/// <summary>One open store's part of the <see cref="CountCache"/>.</summary>
/// <param name="Store">Identifies the store in the cache, which must not keep a closed store alive.</param>
/// <param name="Table">Provides the changelog, from which a count is corrected for another revision.</param>
public sealed record TableCounts(CountCache Cache, long Store, ITableReader Table);
