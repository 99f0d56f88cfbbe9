using System.Collections.Concurrent;
using Regatta.Core;
using Regatta.RaftLog.Engines;
using Regatta.Transport;

namespace Regatta.Tables.Disks;

/// <summary>
/// Tracks the free disk space that each node of the site reports, and decides whether writes are accepted. Writes that add data are refused
/// unless a majority of the nodes is above the low-water mark (the configured minimum of free space). A minority below the mark keeps
/// storing and acknowledging Raft entries. Thread-safe.
/// </summary>
internal sealed class SiteDiskTracker(SiteMembers members, DiskSpaceMonitor localDisk, TimeProvider time)
{
    /// <summary>Long enough to outlast a brief disconnection.</summary>
    private static readonly TimeSpan ReportTtl = TimeSpan.FromSeconds(10);

    private static readonly TimeSpan ExchangeTimeout = TimeSpan.FromSeconds(1);

    private readonly ConcurrentDictionary<long, Report> _reports = new();
    private volatile bool _isAnyPeerLow;

    /// <summary>The disk status of this node and of every node that has reported recently, sorted by node id.</summary>
    public NodeDiskStatus[] Nodes => [.. members.Ids.Select(Find).OfType<NodeDiskStatus>()];

    public long[] PeersWithSpace => [.. members.Ids.Where(id => IsConnected(id) && Find(id) is { Level: DiskLevel.Normal })];

    /// <summary>Whether this node should let another node lead, because it is low on disk space and a connected node is not.</summary>
    public bool ShouldYieldLeadership => localDisk.Level != DiskLevel.Normal && PeersWithSpace.Length > 0;

    /// <summary>Cheap enough for every write.</summary>
    public bool IsAnyLow => localDisk.Level != DiskLevel.Normal || _isAnyPeerLow;

    /// <summary>The bytes that are free on each node of some majority. A node that has not reported is assumed to have enough.</summary>
    public long MajorityFreeBytes
    {
        get
        {
            if (members.Ids.Select(id => Find(id)?.FreeBytes ?? long.MaxValue).OrderDescending().ToArray() is [_, _, ..] free)
                return free[free.Length / 2];
            return long.MaxValue;
        }
    }

    /// <summary>Whether the other nodes whose disks are not full form a majority.</summary>
    public bool CanPeersCommit =>
        members.Ids.Count(id => IsConnected(id) && Find(id) is not { Level: DiskLevel.Full }) > members.Ids.Length / 2;

    /// <summary>The other connected nodes, in the order in which they should take a group. Those short of disk space come last.</summary>
    public long[] GetLeaderTransferCandidates(long groupId) =>
        [.. PreferredLeader.Rank(groupId, members.Ids).Where(IsConnected).OrderBy(id => Find(id)?.Level ?? DiskLevel.Normal)];

    /// <param name="maxLevel">
    /// The worst level at which the command is accepted. See <see cref="GroupSpec.GetWorstAllowedDiskLevel"/>.
    /// </param>
    public string? GetWriteRefusalReason(DiskLevel maxLevel)
    {
        if (maxLevel == DiskLevel.Full)
            return null;
        bool usesReserve = maxLevel == DiskLevel.Low;
        if (DescribeShortage(usesReserve) is not { } shortage)
            return null;
        string advice = DescribeShortage(usesReserve: true) is null ? "Deletes are still accepted" : "Delete a table or add disk space";
        return $"Disk space is short: {shortage}; nothing was written. {advice}; writes resume by themselves when there is enough space.";
    }

    /// <summary>Returns part of an error message, or null if writes are accepted.</summary>
    /// <param name="usesReserve">True to check for a command that is still accepted when space is low, such as a delete.</param>
    public string? DescribeShortage(bool usesReserve)
    {
        (DiskLevel maxLevel, long threshold, string thresholdName) = usesReserve
            ? (DiskLevel.Low, localDisk.MinFreeBytes, "a quarter of disk.low-water-bytes")
            : (DiskLevel.Normal, localDisk.LowWaterBytes, "disk.low-water-bytes");
        NodeDiskStatus[] lowDisks = [.. Nodes.Where(disk => disk.Level > maxLevel)];
        // A node that has just connected has not reported its disk yet; assume that it has enough space.
        int writableCount = members.Ids.Count(id => Find(id) is { } disk ? disk.Level <= maxLevel : IsConnected(id));
        bool hasMajority = writableCount > members.Ids.Length / 2;
        // A majority with space is not enough if this node's disk is full, because a leader must write each entry itself.
        if (lowDisks.Length == 0 || (hasMajority && localDisk.Level != DiskLevel.Full))
            return null;
        string nodes = string.Join(" and ", lowDisks.Select(static disk => $"node {disk.NodeId} ({disk.FreeBytes >> 20} MiB free)"));
        return $"{nodes} {(lowDisks.Length == 1 ? "is" : "are")} below {thresholdName} ({threshold >> 20} MiB)";
    }

    /// <summary>Takes at most a second per node; never throws.</summary>
    public Task ExchangeReportsAsync() =>
        Task.WhenAll(members.Ids.Where(IsConnected).Select(id => ExchangeReportsAsync(members.GetPeer(id)!)));

    /// <summary>Stores another node's report.</summary>
    /// <returns>This node's own report.</returns>
    /// <exception cref="InvalidDataException">The message is malformed.</exception>
    public ReadOnlyMemory<byte> HandlePeerReport(long from, ReadOnlyMemory<byte> message)
    {
        (long level, long free) = PeerMessageCodec.DecodePair(message);
        _reports[from] =
            new Report(new NodeDiskStatus(from, (DiskLevel)Math.Clamp(level, 0, (long)DiskLevel.Full), free), time.GetTimestamp());
        _isAnyPeerLow = _reports.Values.Any(static report => report.Disk.Level != DiskLevel.Normal);
        return EncodeReport();
    }

    private byte[] EncodeReport() => PeerMessageCodec.EncodeNumbers((long)localDisk.Level, localDisk.FreeBytes);

    private async Task ExchangeReportsAsync(IPeer peer)
    {
        using CancellationTokenSource timeout = new(ExchangeTimeout, time);
        try
        {
            HandlePeerReport(peer.NodeId, await peer.CallAsync(0, PeerMethod.Disk, EncodeReport(), timeout.Token).ConfigureAwait(false));
        }
        catch (Exception e) when (e is PeerUnavailableException or PeerCallException or OperationCanceledException or InvalidDataException)
        {
            // Ignore the failure: disk reports are exchanged again within a second.
        }
    }

    private bool IsConnected(long id) => members.GetPeer(id) is { IsConnected: true };

    private NodeDiskStatus? Find(long id)
    {
        if (members.GetPeer(id) is null)
            return new NodeDiskStatus(id, localDisk.Level, localDisk.FreeBytes);
        return _reports.TryGetValue(id, out Report? report) && time.GetElapsedTime(report.ReceivedAt) < ReportTtl ? report.Disk : null;
    }

    private sealed record Report(NodeDiskStatus Disk, long ReceivedAt);
}
