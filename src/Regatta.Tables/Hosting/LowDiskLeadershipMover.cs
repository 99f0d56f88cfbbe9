using Regatta.Tables.Disks;
using Regatta.Tables.Groups;

namespace Regatta.Tables.Hosting;

/// <summary>Runs must not overlap.</summary>
internal sealed class LowDiskLeadershipMover(SiteDiskTracker disks, GroupSet groups, TimeProvider time)
{
    /// <summary>Limited, because writes to a group wait during its transfer.</summary>
    private const int MaxConcurrentTransfers = 8;

    /// <summary>
    /// Applies per group. It prevents constant retries when transfers fail, or when the leadership keeps returning because only this node
    /// can reach the leader site.
    /// </summary>
    private static readonly TimeSpan MinTransferInterval = TimeSpan.FromSeconds(20);

    private readonly Dictionary<long, long> _lastTransferAtByGroup = [];

    /// <returns>False if this node does not need to step down as leader.</returns>
    public async Task<bool> StepDownIfLowOnDiskAsync(CancellationToken cancellationToken)
    {
        if (!disks.ShouldYieldLeadership)
            return false;
        long now = time.GetTimestamp();
        foreach (long groupId in _lastTransferAtByGroup.Where(pair => time.GetElapsedTime(pair.Value, now) >= MinTransferInterval)
            .Select(static pair => pair.Key).ToArray())
            _lastTransferAtByGroup.Remove(groupId);
        TableGroup[] dueGroups = [.. groups.Running.Where(group => group.IsLeader() && !_lastTransferAtByGroup.ContainsKey(group.GroupId))];
        foreach (TableGroup group in dueGroups)
            _lastTransferAtByGroup[group.GroupId] = now;
        ParallelOptions options = new() { MaxDegreeOfParallelism = MaxConcurrentTransfers, CancellationToken = cancellationToken };
        await Parallel.ForEachAsync(dueGroups, options, (group, token) => new ValueTask(MoveAsync(group, token))).ConfigureAwait(false);
        return true;
    }

    private Task MoveAsync(TableGroup group, CancellationToken cancellationToken) => group.TransferLeadershipAsync(
        [.. disks.GetLeaderTransferCandidates(group.GroupId).Intersect(disks.PeersWithSpace)], cancellationToken);
}
