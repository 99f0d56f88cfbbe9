using System.Collections.Immutable;
using Regatta.Testing.Simulation.Scheduling;

namespace Regatta.Testing.Simulation.Groups;

/// <summary>What the nodes of one site share in place of Raft's messages.</summary>
internal sealed class Cluster(Scheduler scheduler, Snapshots snapshots, IEnumerable<long> nodes)
{
    public Scheduler Scheduler => scheduler;

    public Snapshots Snapshots => snapshots;

    public ImmutableSortedDictionary<long, Disk> Disks { get; } =
        nodes.ToImmutableSortedDictionary(static id => id, static _ => new Disk());

    public DiskSpace DiskSpace { get; set; }

    /// <summary>By node id: those that run.</summary>
    public Dictionary<long, SimulatedHost> Hosts { get; } = [];

    /// <summary>The nodes that are cut off from all others of the site. Clients and other sites still reach them.</summary>
    public HashSet<long> Isolated { get; } = [];

    /// <summary>The directions between two nodes in which no packet arrives. As in TCP, one of them stops the connection.</summary>
    public HashSet<(long From, long To)> Cuts { get; } = [];

    /// <summary>By group id.</summary>
    public Dictionary<long, SharedLog> Logs { get; } = [];

    public bool IsCut(long node, long other) => Cuts.Contains((node, other)) || Cuts.Contains((other, node));

    /// <summary>Call this after a node has connected or disconnected.</summary>
    public void Review()
    {
        foreach (SharedLog log in Logs.Values)
            log.Review();
    }
}
