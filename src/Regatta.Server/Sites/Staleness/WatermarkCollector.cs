using System.Diagnostics;
using Regatta.Core;
using Regatta.RaftLog;
using Regatta.Replication.Freshness;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Sites.Staleness;

/// <summary>
/// Collects the leader site's freshness watermarks, from which staleness is calculated. If this node is a table's Raft leader, it derives
/// the watermark from heartbeats. Otherwise it asks the table's leader. Concurrent callers share the work. Thread-safe.
/// </summary>
internal sealed class WatermarkCollector(ServedTables tables, WriteGate writeGate, PeerProbe peers, TimeProvider time)
{
    /// <summary>For this long after a refresh starts, further callers share its result instead of starting another.</summary>
    private static readonly TimeSpan Shared = TimeSpan.FromMilliseconds(50);

    private static readonly TimeSpan AskTimeout = TimeSpan.FromMilliseconds(200);

    private readonly Lock _gate = new();
    private Task _refresh = Task.CompletedTask;
    private long? _began;
    private Task<IReadOnlyList<(ServedTable Table, FreshnessWatermark Watermark)>>? _led;
    private long _ledFrom;

    /// <summary>Whether the last watermark collection started longer ago than the given time, or none has started yet.</summary>
    public bool IsOlderThan(TimeSpan age)
    {
        lock (_gate)
            return _began is not { } began || time.GetElapsedTime(began) > age;
    }

    /// <summary>
    /// Refreshes each table's freshness watermark from the table's Raft leader. Skips a table if its leader does not answer.
    /// </summary>
    public Task RefreshAsync()
    {
        lock (_gate)
        {
            if (_began is { } began && time.GetElapsedTime(began) < Shared)
                return _refresh;
            _began = time.GetTimestamp();
            return _refresh = Task.WhenAll(LedAsync(), peers.ProbeAllAsync(MayLead, AskTimeout, CancellationToken.None));
        }
    }

    /// <summary>Updates and returns the freshness watermarks of the tables for which this node is the Raft leader.</summary>
    public Task<IReadOnlyList<(ServedTable Table, FreshnessWatermark Watermark)>> LedAsync()
    {
        lock (_gate)
        {
            if (_led is not null && time.GetElapsedTime(_ledFrom) < Shared)
                return _led;
            _ledFrom = time.GetTimestamp();
            // Collect on another thread, because it is slow with many tables and must not run under the lock.
            return _led = Task.Run(LookAsync);
        }
    }

    private bool MayLead(long node) => tables.Snapshot.Tables.Any(table => table.Group.LeaderNodeId is var id && (id == node || id == 0));

    private async Task<IReadOnlyList<(ServedTable Table, FreshnessWatermark Watermark)>> LookAsync()
    {
        List<(ServedTable, FreshnessWatermark)> led = [];
        using TimeLimit limit = new(AskTimeout, time);
        foreach (ServedTable table in tables.Snapshot.Tables)
        {
            try
            {
                // Read the watermark first, and then check that this site still accepts writes. The order matters, because an entry that
                // was just applied might have handed the table over to another site.
                if (await table.Group.LastQuorumContactAsync(limit.Token) is { } timestamp
                    && FreshnessWatermark.Of(table.Group.Reader, timestamp) is { } own && writeGate.CanWrite(table))
                {
                    table.Freshness.Confirm(own);
                    led.Add((table, own));
                }
            }
            catch (Exception e) when (e is OperationCanceledException or TableClosedException or UnreachableException)
            {
                // Keep the old watermark. The table did not apply its committed entries in time, or is being deleted or replaced by a
                // snapshot.
            }
        }

        return led;
    }
}
