using Regatta.Replication.Freshness;
using Regatta.Security.Connections;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Sites.FollowerSite;

/// <summary>Finds the tables whose changes arrive at this node, but more slowly than they are written. Not thread-safe.</summary>
/// <remarks>
/// A node cannot tell whether its own link is thin or the whole site's, so it lets another node try, less and less often. A table counts
/// only shortly after it has applied a revision or begun to lag. A transfer therefore discards only seconds of a large value.
/// </remarks>
internal sealed class BacklogTrend(ServedTables served, TimeProvider time)
{
    // How much older a table may be than the newest watermark that this node knows.
    private static readonly TimeSpan MaxLag = TimeSpan.FromSeconds(2);
    private static readonly TimeSpan MaxLostWork = TimeSpan.FromSeconds(2.5);

    // By Raft group id. An entry outlives this node's leadership, and ends when the table has caught up.
    private Dictionary<long, Sample> _lagging = [];

    /// <summary>Returns the group ids of the tables that another node should pull. Call it about once a second.</summary>
    /// <param name="isPulled">Whether this node streams a group's changes.</param>
    public List<long> Observe(Func<long, bool> isPulled)
    {
        List<long> growing = [];
        Dictionary<long, Sample> lagging = [];
        foreach (ServedTable table in served.Snapshot.Tables)
        {
            (long group, long revision, long reached) = (table.Group.GroupId, table.Group.Reader.Revision, table.Freshness.Timestamp);
            if (table.Freshness.Latest is not { } latest
                || (reached != TableFreshness.Unknown && time.GetElapsedTime(reached, latest.Timestamp) <= MaxLag))
                continue;
            Sample? last = _lagging.GetValueOrDefault(group);
            long? backlog = isPulled(group) ? latest.Revision - revision : null;
            RetryGate transfers = last?.Transfers ?? new(new Backoff(TimeSpan.FromSeconds(10), TimeSpan.FromMinutes(30), Random.Shared));
            long advancedAt = revision == last?.Revision ? last.AdvancedAt : time.GetTimestamp();
            lagging[group] = new Sample(revision, advancedAt, last?.MinBacklog < backlog ? last.MinBacklog : backlog, transfers);
            if (backlog > last?.MinBacklog && time.GetElapsedTime(advancedAt) <= MaxLostWork && transfers.IsOpen(time))
            {
                transfers.RecordFailure(time);
                growing.Add(group);
            }
        }

        _lagging = lagging;
        return growing;
    }

    /// <param name="MinBacklog">The fewest missing revisions while this node has pulled the lagging table. Null if it does not.</param>
    private sealed record Sample(long Revision, long AdvancedAt, long? MinBacklog, RetryGate Transfers);
}
