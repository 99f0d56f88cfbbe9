using Regatta.Tables.Disks;
using Regatta.Tables.Groups;

namespace Regatta.Tables.Hosting;

/// <summary>Transfers the Raft leaderships of a node that is low on disk space to nodes with more space. Runs must not overlap.</summary>
internal sealed class LeadershipMover(SiteDisks disks, GroupSet groups, TimeProvider time)
{
    /// <summary>The maximum number of concurrent leadership transfers. Writes to a group wait during its transfer.</summary>
    private const int Parallelism = 8;

    /// <summary>
    /// The minimum time between two leadership transfers of the same group. This prevents constant retries when transfers fail, or when the
    /// leadership keeps returning because only this node can reach the leader site.
    /// </summary>
    private static readonly TimeSpan Pause = TimeSpan.FromSeconds(20);

    private readonly Dictionary<long, long> _moved = [];

    /// <summary>If this node is low on disk space, tries to hand the groups that it leads to nodes with more space.</summary>
    /// <returns>False if this node does not need to step down as leader.</returns>
    public async Task<bool> RunAsync(CancellationToken cancellationToken)
    {
        if (!disks.ShouldYield)
            return false;
        long now = time.GetTimestamp();
        foreach (long paused in _moved.Where(moved => time.GetElapsedTime(moved.Value, now) >= Pause).Select(static moved => moved.Key)
            .ToArray())
            _moved.Remove(paused);
        TableGroup[] due = [.. groups.Running.Where(group => group.Leads() && !_moved.ContainsKey(group.GroupId))];
        foreach (TableGroup group in due)
            _moved[group.GroupId] = now;
        ParallelOptions parallel = new() { MaxDegreeOfParallelism = Parallelism, CancellationToken = cancellationToken };
        await Parallel.ForEachAsync(due, parallel, (group, token) => new ValueTask(MoveAsync(group, token))).ConfigureAwait(false);
        return true;
    }

    private Task MoveAsync(TableGroup group, CancellationToken cancellationToken)
    {
        long[] nodes = disks.WithSpace;
        int first = nodes.Length == 0 ? 0 : (int)(group.GroupId % nodes.Length);
        return group.TransferLeadershipAsync([.. nodes[first..], .. nodes[..first]], cancellationToken);
    }
}
