using System.Collections.Concurrent;
using Regatta.RaftLog.Engines;
using Regatta.Transport;

namespace Regatta.Tables.Disks;

/// <summary>
/// Tracks the free disk space that each node of the site reports, and decides whether writes are accepted. Writes that add data are refused
/// unless a majority of the nodes is above the low-water mark (the configured minimum of free space). A minority below the mark keeps
/// storing and acknowledging Raft entries. Thread-safe.
/// </summary>
internal sealed class SiteDisks(SiteMembers members, DiskSpaceMonitor own, TimeProvider time)
{
    /// <summary>How long another node's disk report stays valid. Long enough to outlast a brief disconnection.</summary>
    private static readonly TimeSpan Validity = TimeSpan.FromSeconds(10);

    private static readonly TimeSpan TellTimeout = TimeSpan.FromSeconds(1);

    private readonly ConcurrentDictionary<long, Report> _reports = new();
    private volatile bool _othersAreLow;

    /// <summary>The disk status of this node and of every node that has reported recently, sorted by node id.</summary>
    public NodeDisk[] Nodes => [.. members.Ids.Select(Find).OfType<NodeDisk>()];

    /// <summary>The candidates for a leadership transfer: the other connected nodes, with those short of disk space last.</summary>
    public long[] Successors => [.. members.Ids.Where(IsConnected).OrderBy(id => Find(id)?.Level ?? DiskLevel.Normal)];

    /// <summary>The ids of the other connected nodes that have enough free disk space.</summary>
    public long[] WithSpace => [.. members.Ids.Where(id => IsConnected(id) && Find(id) is { Level: DiskLevel.Normal })];

    /// <summary>Whether this node should let another node lead, because it is low on disk space and a connected node is not.</summary>
    public bool ShouldYield => own.Level != DiskLevel.Normal && WithSpace.Length > 0;

    /// <summary>Whether any node is known to be low on disk space. Cheap enough for every write.</summary>
    public bool IsAnyLow => own.Level != DiskLevel.Normal || _othersAreLow;

    /// <summary>The bytes that are free on each node of some majority. A node that has not reported is assumed to have enough.</summary>
    public long MajorityFreeBytes =>
        members.Ids.Select(id => Find(id)?.FreeBytes ?? long.MaxValue).OrderDescending().ToArray() is [_, _, ..] free
            ? free[free.Length / 2]
            : long.MaxValue;

    /// <summary>Whether the other nodes whose disks are not full form a majority.</summary>
    public bool OthersCanCommit =>
        members.Ids.Count(id => IsConnected(id) && Find(id) is not { Level: DiskLevel.Full }) > members.Ids.Length / 2;

    /// <summary>Returns an error message if a command must be refused for lack of disk space, otherwise null.</summary>
    /// <param name="worst">The worst level at which the command is accepted. See <see cref="GroupSpec.WorstDiskLevel"/>.</param>
    public string? Refusal(DiskLevel worst)
    {
        if (worst == DiskLevel.Full)
            return null;
        bool isFreeing = worst == DiskLevel.Low;
        if (Shortage(isFreeing) is not { } shortage)
            return null;
        string advice = Shortage(usesReserve: true) is null ? "Deletes are still accepted" : "Delete a table or add disk space";
        return $"Disk space is short: {shortage}; nothing was written. {advice}; writes resume by themselves when there is enough space.";
    }

    /// <summary>
    /// Describes the nodes whose lack of disk space blocks writes, for use in an error message. Returns null if writes are accepted.
    /// </summary>
    /// <param name="usesReserve">True to check for a command that is still accepted when space is low, such as a delete.</param>
    public string? Shortage(bool usesReserve)
    {
        (DiskLevel worst, long mark, string name) = usesReserve
            ? (DiskLevel.Low, own.LeastBytes, "a quarter of disk.low-water-bytes")
            : (DiskLevel.Normal, own.LowWaterBytes, "disk.low-water-bytes");
        NodeDisk[] lacking = [.. Nodes.Where(disk => disk.Level > worst)];
        // A node that has just connected has not reported its disk yet; assume that it has enough space.
        int able = members.Ids.Count(id => Find(id) is { } disk ? disk.Level <= worst : IsConnected(id));
        bool hasMajority = able > members.Ids.Length / 2;
        // A majority with space is not enough if this node's disk is full, because a leader must write each entry itself.
        if (lacking.Length == 0 || (hasMajority && own.Level != DiskLevel.Full))
            return null;
        string nodes = string.Join(" and ", lacking.Select(static disk => $"node {disk.NodeId} ({disk.FreeBytes >> 20} MiB free)"));
        return $"{nodes} {(lacking.Length == 1 ? "is" : "are")} below {name} ({mark >> 20} MiB)";
    }

    /// <summary>Exchanges disk reports with all connected nodes. Takes at most a second per node; never throws.</summary>
    public Task TellAsync() => Task.WhenAll(members.Ids.Where(IsConnected).Select(id => TellAsync(members.Peer(id)!)));

    /// <summary>Stores another node's report.</summary>
    /// <returns>This node's own report.</returns>
    /// <exception cref="InvalidDataException">The message is malformed.</exception>
    public ReadOnlyMemory<byte> Receive(long from, ReadOnlyMemory<byte> message)
    {
        (long level, long free) = PeerMessages.DecodePair(message);
        _reports[from] = new Report(new NodeDisk(from, (DiskLevel)Math.Clamp(level, 0, (long)DiskLevel.Full), free), time.GetTimestamp());
        _othersAreLow = _reports.Values.Any(static report => report.Disk.Level != DiskLevel.Normal);
        return Message();
    }

    private byte[] Message() => PeerMessages.Numbers((long)own.Level, own.FreeBytes);

    private async Task TellAsync(IPeer peer)
    {
        using CancellationTokenSource limit = new(TellTimeout, time);
        try
        {
            Receive(peer.NodeId, await peer.CallAsync(0, PeerMethod.Disk, Message(), limit.Token).ConfigureAwait(false));
        }
        catch (Exception e) when (e is PeerUnavailableException or PeerCallException or OperationCanceledException or InvalidDataException)
        {
            // Ignore the failure: disk reports are exchanged again within a second.
        }
    }

    private bool IsConnected(long id) => members.Peer(id) is { IsConnected: true };

    /// <summary>Returns a node's disk status, or null if the node has not reported it recently.</summary>
    private NodeDisk? Find(long id)
    {
        if (members.Peer(id) is null)
            return new NodeDisk(id, own.Level, own.FreeBytes);
        return _reports.TryGetValue(id, out Report? report) && time.GetElapsedTime(report.At) < Validity ? report.Disk : null;
    }

    /// <summary>The disk space that another node last reported, and the timestamp at which the report arrived.</summary>
    private sealed record Report(NodeDisk Disk, long At);
}
