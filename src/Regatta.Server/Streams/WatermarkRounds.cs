using Regatta.Core;
using Regatta.Replication;
using Regatta.Server.Catalogue;
using Regatta.Server.LeaderSite;
using Regatta.Server.Sites;
using Regatta.Server.Staleness;

namespace Regatta.Server.Streams;

/// <summary>
/// Visits all tables once for the probes of all streams. It only passes watermarks on: at a relay they are those of the leader site, with
/// the times that they had when they arrived. Thread-safe.
/// </summary>
internal sealed class WatermarkRounds(
    ServedTables tables, TableCatalogue catalogue, TableFeeds gate, SharedFeeds feeds, SiteLeadership leadership,
    WatermarkCollector collector, TimeProvider time)
{
    private static readonly TimeSpan Lifetime = TimeSpan.FromMilliseconds(100);

    /// <summary>Above the default <c>replication.probe-interval</c>: the collections that the node makes anyway are enough.</summary>
    private static readonly TimeSpan OldestCollection = TimeSpan.FromMilliseconds(250);

    private readonly long _origin = time.GetTimestamp();
    private readonly Lock _gate = new();
    private readonly List<KnownWatermark> _known = [];
    private WatermarkRound _round = new(CommandMessages.Id(catalogue.History));
    private (SharedFeed Feed, bool IsServed)[] _tables = [];
    private (TableSnapshot? Tables, SiteEpoch Epoch) _seen;
    private long _made;

    /// <summary>A timestamp as the time of a message, rounded down.</summary>
    public long Microseconds(long timestamp) =>
        (long)Math.Floor((timestamp - _origin) * ((double)TimeSpan.MicrosecondsPerSecond / time.TimestampFrequency));

    /// <param name="mustBeNew">Collects the watermarks now.</param>
    /// <exception cref="ServerException">The node does not serve.</exception>
    public async ValueTask<WatermarkRound> CurrentAsync(bool mustBeNew)
    {
        tables.ThrowIfClosed();
        if (leadership.Leads && (mustBeNew || collector.IsOlderThan(OldestCollection)))
        {
            await collector.RefreshAsync();
            mustBeNew = true;
        }

        lock (_gate)
        {
            if (mustBeNew || time.GetElapsedTime(_made) >= Lifetime)
                (_made, _round) = (time.GetTimestamp(), Next());
            return _round;
        }
    }

    private WatermarkRound Next()
    {
        (TableSnapshot Tables, SiteEpoch Epoch) now = (tables.Snapshot, leadership.Latest);
        bool haveChanged = now != _seen;
        if (haveChanged)
            (_seen, _tables) = (now, [.. now.Tables.Tables.Append(gate.Catalogue).Select(table => (feeds.Of(table), false))]);
        _known.Clear();
        foreach (ref (SharedFeed Feed, bool IsServed) entry in _tables.AsSpan())
        {
            ServedTable table = entry.Feed.Table;
            bool isServed = gate.Refusal(table, now.Epoch) is null;
            haveChanged |= isServed != entry.IsServed;
            entry.IsServed = isServed;
            entry.Feed.Notice();
            if (isServed && table.Freshness.Latest is var (revision, chain, timestamp))
                _known.Add(new KnownWatermark(table.Name, table.Incarnation.Number, revision, chain, Microseconds(timestamp)));
        }

        return _round.Next(_known, haveChanged) with { Refusal = gate.Refusal(gate.Catalogue, now.Epoch), Epoch = now.Epoch };
    }
}
