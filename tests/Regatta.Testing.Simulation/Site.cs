using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Security;
using Regatta.Storage.DataDirectory;
using Regatta.Tables.Site;
using Regatta.Testing.Simulation.Groups;
using Regatta.Testing.Simulation.Scheduling;
using Regatta.Testing.Tables;

namespace Regatta.Testing.Simulation;

/// <summary>The machines of one site, and what an operator can do with their disks while no node runs.</summary>
public sealed class Site
{
    private readonly string? _subnet;
    private ImmutableArray<Guid> _stores;

    /// <param name="subnet">Null: all its machines are at 127.0.0.1.</param>
    internal Site(World world, string name, string? subnet, int nodes, bool isLeader)
    {
        (World, Name, Role, _subnet) = (world, name, isLeader ? NodeRole.Leader : NodeRole.Follower, subnet);
        Nodes =
            [.. Enumerable.Range(1, nodes).Select(id =>
                new Node(this, id, new Machine(world.Scheduler, $"{name}-{id}", name, AddressOf(id))))];
        Wipe();
    }

    public World World { get; }

    public string Name { get; }

    /// <summary>The id by which epochs name it. It changes when the site is wiped or recovered.</summary>
    public Guid Id => _stores[0];

    public IReadOnlyList<Node> Nodes { get; private set; }

    /// <summary>Options of its nodes, as in a configuration file. They apply from the next start.</summary>
    public Dictionary<string, string> Options { get; } = [];

    /// <summary>Whether it has a port for other sites, from the next start.</summary>
    public bool HasAddress { get; set; } = true;

    /// <summary>For <c>replication.leader-address</c> of other sites.</summary>
    public string Addresses => string.Join(',', Nodes.Select(static node => node.AddressForSites));

    public bool HasStalledTable => Cluster.Logs.Values.Any(static log => log.Stall is not null);

    public bool HasFullDisks => Cluster.DiskSpace != DiskSpace.Enough;

    internal NodeRole Role { get; }

    internal Cluster Cluster { get; private set; } = null!;

    internal ImmutableArray<Guid> Founders => _stores.Length > 1 ? _stores : [];

    public bool UsesTls => Options.ContainsKey("replication.cert-filename");

    /// <summary>Gives the site an identity towards other sites. Clients still use tokens without TLS.</summary>
    public void UseTls()
    {
        CertificateFiles files = ProcessFiles.CertificateOf(Name);
        Options["replication.cert-filename"] = files.Certificate;
        Options["replication.key-filename"] = files.Key;
        Options["replication.ca-filename"] = files.Authorities;
    }

    /// <summary>Starts a process of an application or an operator in this site.</summary>
    /// <param name="host">The last part of its IP address.</param>
    public ClientProcess NewClient(string name, int host = 100) =>
        new(World.Network, new Machine(World.Scheduler, name, Name, AddressOf(host)));

    public Task StartAsync() => Task.WhenAll(Nodes.Select(static node => node.StartAsync()));

    public Task StopAsync() => Task.WhenAll(Nodes.Select(static node => node.StopAsync()));

    public Task KillAsync() => Task.WhenAll(Nodes.Select(static node => node.KillAsync()));

    public void SetDiskSpace(DiskSpace space) => Cluster.DiskSpace = space;

    /// <summary>Every group that has a leader elects another one.</summary>
    public void ForceElections()
    {
        foreach (SharedLog log in Cluster.Logs.Values.Where(static log => log.Works))
            log.ElectAnother();
    }

    /// <summary>Stalls the group of a table, if it runs.</summary>
    public void Stall(string table, GroupStall stall, TimeSpan duration) =>
        Cluster.Logs.Values.LastOrDefault(log => log.Leader?.Replica.Spec.Name == table)?.BeginStall(stall, duration);

    /// <summary>Empties all disks.</summary>
    public void Wipe()
    {
        _stores = [.. Nodes.Select(_ => World.Scheduler.NewGuid())];
        Guid history = World.Scheduler.NewGuid();
        Load([]);
        foreach ((Node node, Guid store) in Nodes.Zip(_stores))
        {
            node.SmallFiles = [];
            // Epochs are ordered by site ids, so these must come from the seed.
            node.Identity = Role == NodeRole.Leader
                ? new NodeIdentity(Role, node.Id, history, store, NodeState.Member, Founders)
                : new NodeIdentity(Role, node.Id, Guid.Empty, store, NodeState.New, []);
        }
    }

    /// <summary>Copies all data directories, without their damage.</summary>
    /// <param name="isImage">The nodes cannot tell the copies from the originals.</param>
    /// <returns>Puts the copies back.</returns>
    public Action CopyDisks(bool isImage = false)
    {
        var (nodes, stores, tables, files) =
            (Nodes, _stores, NewestOf(Cluster.Disks.Values), Nodes.Select(one => one.SmallFiles).ToArray());
        return () =>
        {
            (Nodes, _stores) = (nodes, stores);
            Load(tables);
            foreach ((Node node, Dictionary<string, byte[]> own) in Nodes.Zip(files))
                (node.SmallFiles, Cluster.Disks[node.Id].IsCopy) = (own, !isImage);
        };
    }

    /// <summary>Has the effect of <c>regatta site recover</c>, which itself needs RocksDB: the node becomes a site of its own.</summary>
    /// <returns>False: it is refused, because the node has no tables, or a damaged one.</returns>
    public bool Recover(Node survivor)
    {
        (NodeIdentity old, var tables) = (survivor.Identity, NewestOf([Cluster.Disks[survivor.Id]]));
        if (tables.GetValueOrDefault(SiteMembership.CatalogueGroupId)?.Position.Epoch is not SiteEpoch epoch
            || survivor.DamagedTables.Any())
            return false;
        bool leads = epoch.Number == 0 ? old.LeadsFirstEpoch : epoch.Site == old.SiteId;
        Guid id = World.Scheduler.NewGuid();
        (Nodes, _stores) =
            ([survivor], [leads || old.PredecessorEpoch is not null ? SiteEpoch.RecoveredSiteId(id, World.Clock.GetUtcNow()) : id]);
        Load(tables);
        File.Delete(Path.Combine(survivor.Data, "voter.json"));
        survivor.Identity =
            new NodeIdentity(Role, old.NodeId, old.HistoryId, Id, NodeState.Member, [])
            {
                PredecessorEpoch = leads ? epoch : old.PredecessorEpoch,
            };
        return true;
    }

    private static Dictionary<long, MemoryState> NewestOf(IEnumerable<Disk> disks) => disks.SelectMany(static disk => disk.Tables)
        .GroupBy(static table => table.Key, static table => table.Value.Logged)
        .ToDictionary(static copies => copies.Key, static copies => copies.MaxBy(static state => state.Position.Index)!);

    private string AddressOf(int host) => _subnet is null ? World.Loopback : $"{_subnet}.{host}";

    private void Load(Dictionary<long, MemoryState> tables)
    {
        if (Nodes.Any(static node => node.IsRunning))
            throw new InvalidOperationException($"stop the nodes of {Name} before their disks are changed");
        Cluster = new Cluster(World.Scheduler, World.Snapshots, Nodes.Select(static node => node.Id));
        foreach (Disk disk in Cluster.Disks.Values)
        {
            foreach ((long group, MemoryState state) in tables)
                disk.Tables[group] = new StoredTable(state, state);
        }
    }
}
