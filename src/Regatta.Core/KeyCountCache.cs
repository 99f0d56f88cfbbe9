namespace Regatta.Core;

/// <summary>A range of a table had this many keys at a revision. That stays true, so writes never invalidate it.</summary>
internal sealed class CachedKeyCount(long storeId, KeyRange keys, long revision, long count)
{
    public long StoreId => storeId;

    public KeyRange Keys => keys;

    public long Revision => revision;

    public long Count => count;

    /// <summary>Whether the range is the rest of a longer one, as in a client's second and later pages.</summary>
    public bool IsContinuation { get; init; }

    /// <summary>Whether a later count was derived from this one, and is likely to be used instead.</summary>
    public bool IsSuperseded { get; set; }
}

/// <summary>Remembers the key counts of recently counted ranges, for all tables of a node, in about 1 MiB at most. Thread-safe.</summary>
public sealed class KeyCountCache
{
    private const int MaxEntries = 256;
    private const int MaxRangeBoundBytes = 4 << 10;

    private readonly Lock _gate = new();

    // Oldest first.
    private readonly List<CachedKeyCount> _entries = [];
    private long _lastAssignedStoreId;

    /// <summary>Returns a store's part of the cache. A store that replaces it, as in a restore, shares no counts with it.</summary>
    public TableKeyCountCache For(ITableReader table) => new(this, Interlocked.Increment(ref _lastAssignedStoreId), table);

    /// <summary>
    /// Looks for counts whose ranges contain the start of <paramref name="keys"/>, and do not end after it. Returns the one with the
    /// closest range, and the one with the closest revision.
    /// </summary>
    internal CachedKeyCount[] Find(long storeId, KeyRange keys, long revision)
    {
        CachedKeyCount? byRange = null, byRevision = null;
        lock (_gate)
        {
            foreach (CachedKeyCount entry in _entries)
            {
                if (entry.StoreId != storeId || !entry.Keys.Contains(keys.Start.Span) || entry.Keys.CompareEnd(keys) > 0)
                    continue;
                if (byRange is null || (CompareRange(entry, byRange), CompareRevision(entry, byRange)).CompareTo((0, 0)) >= 0)
                    byRange = entry;
                if (byRevision is null || (CompareRevision(entry, byRevision), CompareRange(entry, byRevision)).CompareTo((0, 0)) >= 0)
                    byRevision = entry;
            }
        }

        if (byRange is null)
            return [];
        if (byRange == byRevision)
            return [byRange];
        return [byRevision!, byRange];

        static int CompareRange(CachedKeyCount candidate, CachedKeyCount other)
        {
            if (candidate.Keys.CompareEnd(other.Keys) is not 0 and var order)
                return order;
            return candidate.Keys.Start.Span.SequenceCompareTo(other.Keys.Start.Span);
        }

        int CompareRevision(CachedKeyCount candidate, CachedKeyCount other) =>
            Math.Abs(other.Revision - revision).CompareTo(Math.Abs(candidate.Revision - revision));
    }

    /// <param name="source">The count that this one was derived from, if any.</param>
    internal void Add(long storeId, KeyRange keys, long revision, long count, CachedKeyCount? source)
    {
        if (keys.Start.Length + keys.End.Length > MaxRangeBoundBytes)
            return;
        // The bounds can be slices of a request's buffer.
        byte[] start = keys.Start.ToArray();
        KeyRange copy = keys.Kind == KeyRangeKind.From ? KeyRange.From(start) : KeyRange.Interval(start, keys.End.ToArray());
        bool isContinuation = source is not null && (source.IsContinuation || !source.Keys.Start.Span.SequenceEqual(start));
        lock (_gate)
        {
            // A second page does not supersede the first, because the next listing starts there again.
            if (source is not null && source.IsContinuation == isContinuation)
                source.IsSuperseded = true;
            if (_entries.Count == MaxEntries)
                _entries.Remove(_entries.Find(static entry => entry.IsSuperseded) ?? PickEvictionVictim());
            _entries.Add(new CachedKeyCount(storeId, copy, revision, count) { IsContinuation = isContinuation });
        }
    }

    internal void Remove(CachedKeyCount entry)
    {
        lock (_gate)
            _entries.Remove(entry);
    }

    private CachedKeyCount PickEvictionVictim() => _entries.Take(MaxEntries / 2).MinBy(static entry => entry.Count)!;
}

/// <summary>One open store's part of the <see cref="KeyCountCache"/>.</summary>
/// <param name="StoreId">Identifies the store in the cache, which must not keep a closed store alive.</param>
/// <param name="Table">Provides the changelog, from which a count is corrected for another revision.</param>
public sealed record TableKeyCountCache(KeyCountCache Cache, long StoreId, ITableReader Table);
