using Regatta.Core;
using Regatta.Replication;
using Regatta.Server.Catalogue;
using Regatta.Server.Sites.Staleness;

namespace Regatta.Server.Sites.Feed;

/// <summary>
/// Periodically gathers the freshness watermarks of all tables, and shares the result, called a round, among all follower streams.
/// Thread-safe.
/// </summary>
/// <remarks>
/// This class does not create watermarks. At a relay, it passes on the leader site's watermarks with their times unchanged.
/// </remarks>
internal sealed class WatermarkRounds(
    ServedTables tables, TableCatalogue catalogue, TableFeeds gate, SharedFeeds feeds, SiteLeadership leadership,
    WatermarkCollector collector, FreshnessProbes probes, TimeProvider time)
{
    /// <summary>
    /// How long the gathered watermarks are cached. This exceeds the default <c>replication.probe-interval</c>, at which they are refreshed
    /// in the background, so a follower's request rarely has to gather them itself.
    /// </summary>
    private static readonly TimeSpan Lifetime = TimeSpan.FromMilliseconds(300);

    /// <summary>How long after a follower's last request for watermarks this node keeps preparing them in advance.</summary>
    private static readonly TimeSpan WantedFor = TimeSpan.FromSeconds(2);

    private readonly long _origin = time.GetTimestamp();
    private readonly Lock _gate = new();
    private readonly List<KnownWatermark> _known = [];
    private WatermarkRound _round = new(CommandMessages.Id(catalogue.History));
    private Visit[] _tables = [];
    private (TableSnapshot? Tables, SiteEpoch Epoch) _seen;
    private long _made;
    private long? _asked;

    /// <summary>
    /// Periodically refreshes this node's freshness watermarks until cancelled. Right after each refresh, while the tables' state is still
    /// in the CPU cache, it also prepares the watermarks to send to followers.
    /// </summary>
    public Task RunAsync(CancellationToken cancellationToken) => probes.RunAsync(MakeIfWanted, cancellationToken);

    /// <summary>
    /// Converts a local timestamp to the unit used in messages: microseconds since this object was created, rounded down.
    /// </summary>
    public long Microseconds(long timestamp) =>
        (long)Math.Floor((timestamp - _origin) * ((double)TimeSpan.MicrosecondsPerSecond / time.TimestampFrequency));

    /// <summary>Returns the watermarks of all tables, from the cache if it is recent enough.</summary>
    /// <param name="mustBeNew">Whether to bypass the cache.</param>
    /// <exception cref="ServerException">This node is not serving requests.</exception>
    public async ValueTask<WatermarkRound> CurrentAsync(bool mustBeNew)
    {
        tables.ThrowIfClosed();
        if (leadership.Leads && (mustBeNew || collector.IsOlderThan(Lifetime)))
        {
            await collector.RefreshAsync();
            mustBeNew = true;
        }

        lock (_gate)
        {
            _asked = time.GetTimestamp();
            if (mustBeNew || time.GetElapsedTime(_made) >= Lifetime)
                (_made, _round) = (time.GetTimestamp(), Next());
            return _round;
        }
    }

    private void MakeIfWanted()
    {
        lock (_gate)
        {
            if (_asked is { } asked && time.GetElapsedTime(asked) < WantedFor)
                (_made, _round) = (time.GetTimestamp(), Next());
        }
    }

    private WatermarkRound Next()
    {
        (TableSnapshot Tables, SiteEpoch Epoch) now = (tables.Snapshot, leadership.Latest);
        bool haveChanged = now != _seen;
        if (haveChanged)
            (_seen, _tables) = (now, [.. now.Tables.Tables.Append(gate.Catalogue).Select(static table => new Visit(table, false, -1, -1))]);
        _known.Clear();
        foreach (ref Visit last in _tables.AsSpan())
        {
            (ServedTable table, ITableReader reader) = (last.Table, last.Table.Group.Reader);
            Visit visit = new(table, IsServed: gate.Refusal(table, now.Epoch) is null, reader.Revision, reader.Compacted);
            if (visit != last)
            {
                haveChanged |= visit.IsServed != last.IsServed;
                feeds.Of(table).Notice();
                last = visit;
            }

            if (visit.IsServed && table.Freshness.Latest is var (revision, chain, timestamp))
                _known.Add(new KnownWatermark(table.Name, table.Incarnation.Number, revision, chain, Microseconds(timestamp)));
        }

        return _round.Next(_known, haveChanged) with { Refusal = gate.Refusal(gate.Catalogue, now.Epoch), Epoch = now.Epoch };
    }

    /// <summary>A table's state when watermarks were last gathered, used to detect changes.</summary>
    private readonly record struct Visit(ServedTable Table, bool IsServed, long Revision, long Compacted);
}
