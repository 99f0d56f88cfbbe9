using Regatta.Core;
using Regatta.Replication;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Replication.Staleness;

namespace Regatta.Server.Replication.Feed;

/// <summary>
/// Periodically gathers the freshness watermarks of all tables, and shares the result, called a round, among all follower streams.
/// Thread-safe.
/// </summary>
/// <remarks>
/// This class does not create watermarks. At a relay, it passes on the leader site's watermarks with their times unchanged.
/// </remarks>
internal sealed class WatermarkRoundCache(
    ServedTables tables, TableCatalogue catalogue, ReplicationSource tableFeeds, SharedFeedRegistry feeds, SiteLeadership leadership,
    WatermarkCollector collector, WatermarkRefresher probes, TimeProvider time)
{
    /// <summary>
    /// How long the gathered watermarks are cached. This exceeds the default <c>replication.probe-interval</c>, at which they are refreshed
    /// in the background, so a follower's request rarely has to gather them itself.
    /// </summary>
    private static readonly TimeSpan CacheTtl = TimeSpan.FromMilliseconds(300);

    /// <summary>How long after a follower's last request for watermarks this node keeps preparing them in advance.</summary>
    private static readonly TimeSpan IdleTimeout = TimeSpan.FromSeconds(2);

    private readonly long _clockOriginTimestamp = time.GetTimestamp();
    private readonly Lock _gate = new();
    private readonly List<CollectedWatermark> _watermarks = [];
    private WatermarkRound _latestRound = new(CommandProtoMapper.Id(catalogue.HistoryId));
    private TableSample[] _tableSamples = [];
    private (ServedTableSet? Tables, SiteEpoch Epoch) _lastInputs;
    private long _builtAt;
    private long? _lastRequestedAt;

    /// <summary>
    /// Periodically refreshes this node's freshness watermarks until cancelled. Right after each refresh, while the tables' state is still
    /// in the CPU cache, it also prepares the watermarks to send to followers.
    /// </summary>
    public Task RunAsync(CancellationToken cancellationToken) => probes.RunAsync(RefreshUnlessIdle, cancellationToken);

    /// <summary>
    /// Converts a local timestamp to the unit used in messages: microseconds since this object was created, rounded down.
    /// </summary>
    public long ToUptimeMicroseconds(long timestamp) =>
        (long)Math.Floor((timestamp - _clockOriginTimestamp) * ((double)TimeSpan.MicrosecondsPerSecond / time.TimestampFrequency));

    /// <exception cref="ServerException">This node is not serving requests.</exception>
    public async ValueTask<WatermarkRound> GetCurrentAsync(bool bypassCache)
    {
        tables.ThrowIfClosed();
        if (leadership.IsLeaderSite && (bypassCache || collector.IsOlderThan(CacheTtl)))
        {
            await collector.RefreshAsync();
            bypassCache = true;
        }

        lock (_gate)
        {
            _lastRequestedAt = time.GetTimestamp();
            if (bypassCache || time.GetElapsedTime(_builtAt) >= CacheTtl)
                (_builtAt, _latestRound) = (time.GetTimestamp(), BuildRound());
            return _latestRound;
        }
    }

    private void RefreshUnlessIdle()
    {
        lock (_gate)
        {
            if (_lastRequestedAt is { } requestedAt && time.GetElapsedTime(requestedAt) < IdleTimeout)
                (_builtAt, _latestRound) = (time.GetTimestamp(), BuildRound());
        }
    }

    private WatermarkRound BuildRound()
    {
        (ServedTableSet Tables, SiteEpoch Epoch) inputs = (tables.Snapshot, leadership.LatestEpoch);
        bool haveChanged = inputs != _lastInputs;
        if (haveChanged)
            (_lastInputs, _tableSamples) = (inputs,
            [
                .. inputs.Tables.Tables.Append(tableFeeds.Catalogue).Select(static table => new TableSample(table, false, -1, -1)),
            ]);
        _watermarks.Clear();
        foreach (ref TableSample last in _tableSamples.AsSpan())
        {
            (ServedTable table, ITableReader reader) = (last.Table, last.Table.Group.Reader);
            TableSample sample =
                new(table, IsServed: tableFeeds.GetServeError(table, inputs.Epoch) is null, reader.Revision, reader.CompactRevision);
            if (sample != last)
            {
                haveChanged |= sample.IsServed != last.IsServed;
                feeds.GetOrCreate(table).CheckForCompactionOrRollback();
                last = sample;
            }

            if (sample.IsServed && table.Freshness.Latest is var (revision, chain, timestamp))
                _watermarks.Add(
                    new CollectedWatermark(table.Name, table.Incarnation.Number, revision, chain, ToUptimeMicroseconds(timestamp)));
        }

        return _latestRound.Next(_watermarks, haveChanged) with
        {
            CatalogueServeError = tableFeeds.GetServeError(tableFeeds.Catalogue, inputs.Epoch),
            Epoch = inputs.Epoch,
        };
    }

    /// <summary>A table's state when watermarks were last gathered, used to detect changes.</summary>
    private readonly record struct TableSample(ServedTable Table, bool IsServed, long Revision, long CompactRevision);
}
