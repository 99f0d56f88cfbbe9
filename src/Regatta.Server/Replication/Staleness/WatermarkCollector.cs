using System.Diagnostics;
using Regatta.Core;
using Regatta.Replication.Freshness;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;

namespace Regatta.Server.Replication.Staleness;

/// <summary>
/// Collects the leader site's freshness watermarks, from which staleness is calculated. If this node is a table's Raft leader, it derives
/// the watermark from heartbeats. Otherwise it asks the table's leader. Concurrent callers share the work. Thread-safe.
/// </summary>
internal sealed class WatermarkCollector(ServedTables tables, WriteGate writeGate, PeerWatermarkProbe peers, TimeProvider time)
{
    /// <summary>For this long after a refresh starts, further callers share its result instead of starting another.</summary>
    private static readonly TimeSpan CoalescingWindow = TimeSpan.FromMilliseconds(50);

    private static readonly TimeSpan RequestTimeout = TimeSpan.FromMilliseconds(200);

    private readonly Lock _gate = new();
    private Task _refreshTask = Task.CompletedTask;
    private long? _lastRefreshStartedAt;
    private Task<IReadOnlyList<(ServedTable Table, FreshnessWatermark Watermark)>>? _localCollectionTask;
    private long _localCollectionStartedAt;

    public bool IsOlderThan(TimeSpan age)
    {
        lock (_gate)
            return _lastRefreshStartedAt is not { } startedAt || time.GetElapsedTime(startedAt) > age;
    }

    /// <summary>
    /// Refreshes each table's freshness watermark from the table's Raft leader. Skips a table if its leader does not answer.
    /// </summary>
    public Task RefreshAsync()
    {
        lock (_gate)
        {
            if (_lastRefreshStartedAt is { } startedAt && time.GetElapsedTime(startedAt) < CoalescingWindow)
                return _refreshTask;
            _lastRefreshStartedAt = time.GetTimestamp();
            return _refreshTask =
                Task.WhenAll(RefreshLedTablesAsync(), peers.ProbeAllAsync(MightBeLeader, RequestTimeout, CancellationToken.None));
        }
    }

    /// <summary>Updates and returns the freshness watermarks of the tables for which this node is the Raft leader.</summary>
    public Task<IReadOnlyList<(ServedTable Table, FreshnessWatermark Watermark)>> RefreshLedTablesAsync()
    {
        lock (_gate)
        {
            if (_localCollectionTask is not null && time.GetElapsedTime(_localCollectionStartedAt) < CoalescingWindow)
                return _localCollectionTask;
            _localCollectionStartedAt = time.GetTimestamp();
            // Collect on another thread, because it is slow with many tables and must not run under the lock.
            return _localCollectionTask = Task.Run(CollectLocalAsync);
        }
    }

    private bool MightBeLeader(long node) =>
        tables.Snapshot.Tables.Select(static table => table.Group.LeaderNodeId).Any(leader => leader == node || leader == 0);

    private async Task<IReadOnlyList<(ServedTable Table, FreshnessWatermark Watermark)>> CollectLocalAsync()
    {
        List<(ServedTable, FreshnessWatermark)> watermarks = [];
        using TimeLimit limit = new(RequestTimeout, time);
        foreach (ServedTable table in tables.Snapshot.Tables)
        {
            try
            {
                // Read the watermark first, and then check that this site still accepts writes. The order matters, because an entry that
                // was just applied might have handed the table over to another site.
                if (await table.Group.GetLastQuorumContactAsync(limit.Token) is { } timestamp
                    && FreshnessWatermark.TryCreate(table.Group.Reader, timestamp) is { } watermark && writeGate.CanWrite(table))
                {
                    table.Freshness.AddLocalWatermark(watermark);
                    watermarks.Add((table, watermark));
                }
            }
            catch (Exception e) when (e is OperationCanceledException or TableClosedException or UnreachableException)
            {
                // Keep the old watermark. The table did not apply its committed entries in time, or is being deleted or replaced by a
                // snapshot.
            }
        }

        return watermarks;
    }
}
