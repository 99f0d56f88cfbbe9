using Regatta.Core;
using Regatta.Tables;

namespace Regatta.Replication.Freshness;

/// <summary>Tracks an upper bound on a table's staleness on this node, for bounded-staleness reads (guarantee G5). Thread-safe.</summary>
/// <remarks>
/// The leader site sends watermarks, which say "revision R includes every write committed before time T". Once this node has applied R, and
/// its history hash at R matches the leader site's, the table is known to be current as of T. Reading that time usually takes no lock.
/// </remarks>
public sealed class TableFreshness(ITableGroup group)
{
    public const long UnknownTimestamp = long.MinValue;

    /// <summary>
    /// The maximum number of watermarks that can wait for this node to reach their revision. If more arrive, every second one is dropped,
    /// which makes the reported staleness less precise for a while.
    /// </summary>
    private const int MaxPendingWatermarks = 16;

    private readonly Lock _gate = new();

    /// <summary>
    /// The pending watermarks, oldest first. A watermark takes effect once this node has reached its revision and has checked that the
    /// history hashes match.
    /// </summary>
    private readonly List<FreshnessWatermark> _unreachedWatermarks = [];

    private long _freshAsOf = UnknownTimestamp;
    private long _minPendingRevision = long.MaxValue;

    /// <summary>
    /// The revision of the watermark that set <see cref="_freshAsOf"/>. If the table's revision drops below this, the table was rolled back
    /// to an older state.
    /// </summary>
    private long _confirmedRevision;

    /// <summary>
    /// The revision of the table's latest history break. Watermarks with lower revisions are ignored, because the old leader site might
    /// have issued them while the new one was already accepting writes.
    /// </summary>
    private long _historyBreakRevision;

    private volatile bool _isHistoryVerified;
    private FreshnessWatermark? _latestWatermark;

    /// <summary>
    /// The time as of which the table is known to be current on this node, or <see cref="UnknownTimestamp"/>. A rollback or a history break
    /// can move it backwards, so check it both before and after a read.
    /// </summary>
    public long FreshAsOf
    {
        get
        {
            ITableReader reader = group.Reader;
            long revision = reader.Revision;
            if (Volatile.Read(ref _minPendingRevision) <= revision || revision < Volatile.Read(ref _confirmedRevision)
                || reader.Break.Revision != Volatile.Read(ref _historyBreakRevision))
            {
                lock (_gate)
                    ApplyReachedWatermarks();
            }

            return Volatile.Read(ref _freshAsOf);
        }
    }

    /// <summary>
    /// Whether a watermark has confirmed that this node's copy of the table has the same history as the leader site's. A history break
    /// resets <c>FreshAsOf</c>, but not this property. It is reset only if the copy is replaced by an older one.
    /// </summary>
    public bool IsHistoryVerified => FreshAsOf != UnknownTimestamp || _isHistoryVerified;

    /// <summary>The newest watermark from the leader site, even if this node has not reached its revision. Null if there is none.</summary>
    public FreshnessWatermark? Latest
    {
        get
        {
            lock (_gate)
                return _latestWatermark;
        }
    }

    /// <summary>Watermarks can arrive in any order.</summary>
    public void AddLeaderSiteWatermark(in FreshnessWatermark watermark)
    {
        lock (_gate)
        {
            UpdateLatest(watermark);
            if (watermark.Timestamp <= _freshAsOf)
                return;
            int index = _unreachedWatermarks.Count;
            while (index > 0 && _unreachedWatermarks[index - 1].Timestamp > watermark.Timestamp)
                index--;
            _unreachedWatermarks.Insert(index, watermark);
            if (_unreachedWatermarks.Count > MaxPendingWatermarks)
                DownsamplePending();
            ApplyReachedWatermarks();
        }
    }

    /// <summary>
    /// Adds a watermark that this node created from its own copy of the table. Used at the leader site. The watermark needs no
    /// verification, because the node already has its revision.
    /// </summary>
    public void AddLocalWatermark(in FreshnessWatermark watermark)
    {
        lock (_gate)
        {
            UpdateLatest(watermark);
            ResetIfOutdated(group.Reader);
            if (watermark.Revision >= _historyBreakRevision)
                AdvanceFreshnessTo(watermark);
        }
    }

    private void UpdateLatest(in FreshnessWatermark watermark)
    {
        if (_latestWatermark is null || watermark.Timestamp > _latestWatermark.Value.Timestamp)
            _latestWatermark = watermark;
    }

    private void ApplyReachedWatermarks()
    {
        ITableReader reader = group.Reader;
        ResetIfOutdated(reader);
        for (int i = _unreachedWatermarks.Count - 1; i >= 0; i--)
        {
            FreshnessWatermark watermark = _unreachedWatermarks[i];
            if (watermark.Revision > reader.Revision)
                continue;
            _unreachedWatermarks.RemoveAt(i);
            // A watermark whose revision was compacted cannot be verified. Dropping it is fine, because a later one will follow.
            if (watermark.Revision >= _historyBreakRevision && watermark.IsInHistory(reader))
            {
                AdvanceFreshnessTo(watermark);
                return;
            }
        }

        UpdateMinPendingRevision();
    }

    private void AdvanceFreshnessTo(FreshnessWatermark watermark)
    {
        if (watermark.Timestamp > _freshAsOf)
        {
            _isHistoryVerified = true;
            Volatile.Write(ref _confirmedRevision, watermark.Revision);
            Volatile.Write(ref _freshAsOf, watermark.Timestamp);
        }

        _unreachedWatermarks.RemoveAll(pending => pending.Timestamp <= watermark.Timestamp);
        UpdateMinPendingRevision();
    }

    /// <summary>Resets the staleness to unknown after a history break, or if the table's state was replaced by an older one.</summary>
    private void ResetIfOutdated(ITableReader reader)
    {
        long latestBreak = reader.Break.Revision;
        if (reader.Revision >= _confirmedRevision && latestBreak == _historyBreakRevision)
            return;
        if (reader.Revision < _confirmedRevision)
            _isHistoryVerified = false;
        Volatile.Write(ref _freshAsOf, UnknownTimestamp);
        Volatile.Write(ref _confirmedRevision, 0);
        Volatile.Write(ref _historyBreakRevision, latestBreak);
        if (_latestWatermark is { } latest && !_unreachedWatermarks.Contains(latest))
            _unreachedWatermarks.Add(latest);
    }

    private void DownsamplePending()
    {
        for (int i = _unreachedWatermarks.Count - 2; i > 0; i -= 2)
            _unreachedWatermarks.RemoveAt(i);
    }

    private void UpdateMinPendingRevision()
    {
        long next = long.MaxValue;
        foreach (FreshnessWatermark pending in _unreachedWatermarks)
            next = Math.Min(next, pending.Revision);
        Volatile.Write(ref _minPendingRevision, next);
    }
}
