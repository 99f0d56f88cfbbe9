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
    /// <summary>Used in place of a timestamp when it is not yet known how stale the table is.</summary>
    public const long Unknown = long.MinValue;

    /// <summary>
    /// The maximum number of watermarks that can wait for this node to reach their revision. If more arrive, every second one is dropped,
    /// which makes the reported staleness less precise for a while.
    /// </summary>
    private const int MaxWaiting = 16;

    private readonly Lock _gate = new();

    /// <summary>
    /// The pending watermarks, oldest first. A watermark takes effect once this node has reached its revision and has checked that the
    /// history hashes match.
    /// </summary>
    private readonly List<FreshnessWatermark> _waiting = [];

    private long _timestamp = Unknown;
    private long _nextRevision = long.MaxValue;

    /// <summary>
    /// The revision of the watermark that set <see cref="_timestamp"/>. If the table's revision drops below this, the table was rolled back
    /// to an older state.
    /// </summary>
    private long _reached;

    /// <summary>
    /// The revision of the table's latest history break. Watermarks with lower revisions are ignored, because the old leader site might
    /// have issued them while the new one was already accepting writes.
    /// </summary>
    private long _break;

    private volatile bool _hasMatched;
    private FreshnessWatermark? _latest;

    /// <summary>
    /// The time as of which the table is known to be current on this node, or <see cref="Unknown"/>. A rollback or a history break can move
    /// it backwards, so check it both before and after a read.
    /// </summary>
    public long Timestamp
    {
        get
        {
            ITableReader reader = group.Reader;
            long revision = reader.Revision;
            if (Volatile.Read(ref _nextRevision) <= revision || revision < Volatile.Read(ref _reached)
                || reader.Break.Revision != Volatile.Read(ref _break))
            {
                lock (_gate)
                    Settle();
            }

            return Volatile.Read(ref _timestamp);
        }
    }

    /// <summary>
    /// Whether a watermark has confirmed that this node's copy of the table has the same history as the leader site's. A history break
    /// resets <c>Timestamp</c>, but not this property. It is reset only if the copy is replaced by an older one.
    /// </summary>
    public bool HasMatched => Timestamp != Unknown || _hasMatched;

    /// <summary>The newest watermark from the leader site, even if this node has not reached its revision. Null if there is none.</summary>
    public FreshnessWatermark? Latest
    {
        get
        {
            lock (_gate)
                return _latest;
        }
    }

    /// <summary>Adds a watermark received from the leader site. Watermarks can arrive in any order.</summary>
    public void Observe(in FreshnessWatermark watermark)
    {
        lock (_gate)
        {
            Remember(watermark);
            if (watermark.Timestamp <= _timestamp)
                return;
            int at = _waiting.Count;
            while (at > 0 && _waiting[at - 1].Timestamp > watermark.Timestamp)
                at--;
            _waiting.Insert(at, watermark);
            if (_waiting.Count > MaxWaiting)
                ThinOut();
            Settle();
        }
    }

    /// <summary>
    /// Adds a watermark that this node created from its own copy of the table. Used at the leader site. The watermark needs no
    /// verification, because the node already has its revision.
    /// </summary>
    public void Confirm(in FreshnessWatermark own)
    {
        lock (_gate)
        {
            Remember(own);
            ForgetIfOutdated(group.Reader);
            if (own.Revision >= _break)
                Reach(own);
        }
    }

    private void Remember(in FreshnessWatermark watermark)
    {
        if (_latest is null || watermark.Timestamp > _latest.Value.Timestamp)
            _latest = watermark;
    }

    private void Settle()
    {
        ITableReader reader = group.Reader;
        ForgetIfOutdated(reader);
        for (int i = _waiting.Count - 1; i >= 0; i--)
        {
            FreshnessWatermark watermark = _waiting[i];
            if (watermark.Revision > reader.Revision)
                continue;
            _waiting.RemoveAt(i);
            // A watermark whose revision was compacted cannot be verified. Dropping it is fine, because a later one will follow.
            if (watermark.Revision >= _break && watermark.IsIn(reader))
            {
                Reach(watermark);
                return;
            }
        }

        Rearm();
    }

    private void Reach(FreshnessWatermark watermark)
    {
        if (watermark.Timestamp > _timestamp)
        {
            _hasMatched = true;
            Volatile.Write(ref _reached, watermark.Revision);
            Volatile.Write(ref _timestamp, watermark.Timestamp);
        }

        _waiting.RemoveAll(waiting => waiting.Timestamp <= watermark.Timestamp);
        Rearm();
    }

    /// <summary>Resets the staleness to unknown after a history break, or if the table's state was replaced by an older one.</summary>
    private void ForgetIfOutdated(ITableReader reader)
    {
        long latestBreak = reader.Break.Revision;
        if (reader.Revision >= _reached && latestBreak == _break)
            return;
        if (reader.Revision < _reached)
            _hasMatched = false;
        Volatile.Write(ref _timestamp, Unknown);
        Volatile.Write(ref _reached, 0);
        Volatile.Write(ref _break, latestBreak);
        if (_latest is { } latest && !_waiting.Contains(latest))
            _waiting.Add(latest);
    }

    private void ThinOut()
    {
        for (int i = _waiting.Count - 2; i > 0; i -= 2)
            _waiting.RemoveAt(i);
    }

    private void Rearm()
    {
        long next = long.MaxValue;
        foreach (FreshnessWatermark waiting in _waiting)
            next = Math.Min(next, waiting.Revision);
        Volatile.Write(ref _nextRevision, next);
    }
}
