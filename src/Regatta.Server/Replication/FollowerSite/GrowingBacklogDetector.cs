using Regatta.Replication.Freshness;
using Regatta.Security.Connections;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Replication.FollowerSite;

/// <summary>Finds the tables whose changes arrive at this node, but more slowly than they are written. Not thread-safe.</summary>
/// <remarks>
/// A node cannot tell whether its own link is thin or the whole site's, so it lets another node try, less and less often. A table counts
/// only shortly after it has applied a revision or begun to lag. A transfer therefore discards only seconds of a large value.
/// </remarks>
internal sealed class GrowingBacklogDetector(ServedTables served, TimeProvider time)
{
    // How much older a table may be than the newest watermark that this node knows.
    private static readonly TimeSpan MaxWatermarkLag = TimeSpan.FromSeconds(2);
    private static readonly TimeSpan MaxTimeSinceAdvance = TimeSpan.FromSeconds(2.5);

    // By Raft group id. An entry outlives this node's leadership, and ends when the table has caught up.
    private Dictionary<long, BacklogSample> _laggingByGroup = [];

    /// <summary>Returns the group ids of the tables that another node should pull. Call it about once a second.</summary>
    /// <param name="isPulled">Whether this node streams a group's changes.</param>
    public List<long> FindSlowTables(Func<long, bool> isPulled)
    {
        List<long> slowGroups = [];
        Dictionary<long, BacklogSample> lagging = [];
        foreach (ServedTable table in served.Snapshot.Tables)
        {
            (long group, long revision, long freshAt) = (table.Group.GroupId, table.Group.Reader.Revision, table.Freshness.FreshAsOf);
            if (table.Freshness.Latest is not { } latest
                || (freshAt != TableFreshness.UnknownTimestamp && time.GetElapsedTime(freshAt, latest.Timestamp) <= MaxWatermarkLag))
                continue;
            BacklogSample? last = _laggingByGroup.GetValueOrDefault(group);
            long? backlog = isPulled(group) ? latest.Revision - revision : null;
            RetryGate transferGate = last?.LeaderTransferBackoff
                ?? new(new Backoff(TimeSpan.FromSeconds(10), TimeSpan.FromMinutes(30), Random.Shared));
            long advancedAt = revision == last?.Revision ? last.AdvancedAt : time.GetTimestamp();
            lagging[group] = new BacklogSample(
                revision, advancedAt, last?.MinBacklogRevisions < backlog ? last.MinBacklogRevisions : backlog, transferGate);
            if (backlog > last?.MinBacklogRevisions && time.GetElapsedTime(advancedAt) <= MaxTimeSinceAdvance
                && transferGate.CanRetry(time))
            {
                transferGate.RecordFailure(time);
                slowGroups.Add(group);
            }
        }

        _laggingByGroup = lagging;
        return slowGroups;
    }

    /// <param name="MinBacklogRevisions">
    /// The fewest missing revisions while this node has pulled the lagging table. Null if it does not.
    /// </param>
    private sealed record BacklogSample(long Revision, long AdvancedAt, long? MinBacklogRevisions, RetryGate LeaderTransferBackoff);
}
