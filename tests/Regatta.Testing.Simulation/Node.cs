using System.CommandLine;
using Regatta.Cli.Nodes;
using Regatta.Core;
using Regatta.Node.Options;
using Regatta.Replication.Freshness;
using Regatta.Storage;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Files;
using Regatta.Tables.Hosting;
using Regatta.Testing.Simulation.Groups;
using Regatta.Testing.Simulation.Networking;
using Regatta.Testing.Simulation.Scheduling;

namespace Regatta.Testing.Simulation;

/// <summary>A node's machine and data directory, on which at most one process runs at a time.</summary>
public sealed class Node
{
    public const int ApiPort = 8443;

    private const string IdentityFile = "node.json";

    private NodeProcess? _process;

    internal Node(Site site, long id, Machine machine)
    {
        (Site, Id, Machine) = (site, id, machine);
        if (machine.Address != World.Loopback)
            site.World.Network.Machines.Add(machine.Address, machine);
    }

    public Site Site { get; }

    public long Id { get; }

    public Machine Machine { get; }

    public string Name => Machine.Name;

    public string Endpoint => $"{Machine.Address}:{ApiPort}";

    public string AddressForSites => $"{(Site.UsesTls ? "https" : "http")}://{Machine.Address}:8444";

    /// <summary>It has a process, which may be starting or stopping.</summary>
    public bool IsRunning => _process is { Ended.IsCompleted: false };

    /// <summary>What /readyz would say; empty: it is ready.</summary>
    public IReadOnlyList<string> NotReadyReasons => IsRunning ? _process!.NotReadyReasons : ["the node does not run"];

    /// <summary>It has started, and was not told to stop.</summary>
    public bool IsServing => _process is { IsServing: true };

    /// <summary>The stores of the catalogue and of the tables that it serves.</summary>
    public IEnumerable<(string Name, ITableStore Store)> Tables => IsServing ? _process!.Tables : [];

    /// <summary>The name of the relay that it pulls from; empty: none.</summary>
    public string Relay => (IsServing ? _process!.State.UpstreamChoice.Relay?.Name : null) ?? "";

    /// <summary>The latest epoch that it knows; null: it does not serve.</summary>
    public SiteEpoch? Epoch => IsServing ? _process!.State.LatestEpoch : null;

    /// <summary>One for each process, from its start until it has ended; else null.</summary>
    public WitnessProbe? WitnessProbe => _process?.WitnessProbe;

    /// <summary>As by SIGSTOP.</summary>
    public bool IsPaused
    {
        get => Machine.IsPaused;
        set
        {
            if (Machine.IsPaused == value)
                return;
            Machine.IsPaused = value;
            Site.Cluster.Review();
            Site.World.Network.Review();
        }
    }

    /// <summary>It is cut off from the other nodes of its site only.</summary>
    public bool IsIsolated
    {
        get => Site.Cluster.Isolated.Contains(Id);
        set
        {
            if (value ? Site.Cluster.Isolated.Add(Id) : Site.Cluster.Isolated.Remove(Id))
                Site.Cluster.Review();
        }
    }

    /// <summary>Added to each use of the disk, and so to applying what is committed.</summary>
    public TimeSpan DiskDelay { get => Site.Cluster.Disks[Id].ApplyDelay; set => Site.Cluster.Disks[Id].ApplyDelay = value; }

    /// <summary>No sync of its Raft log or tables returns.</summary>
    public bool IsDiskHung
    {
        get => Site.Cluster.Disks[Id].HungSince is not null;
        set
        {
            if (IsDiskHung == value)
                return;
            Site.Cluster.Disks[Id].HungSince = value ? Site.World.Scheduler.Now : null;
            Site.Cluster.Review();
        }
    }

    /// <inheritdoc cref="Groups.Disk.AreTablesHung"/>
    public bool AreTablesHung
    {
        get => Site.Cluster.Disks[Id].AreTablesHung;
        set
        {
            Site.Cluster.Disks[Id].AreTablesHung = value;
            if (!value)
                Site.Cluster.Disks[Id].HungDownloads.Clear();
            Site.Cluster.Review();
        }
    }

    public bool LeadsCatalogue =>
        Site.Cluster.Logs.Values.Any(log => log.Leader is { Replica.Spec.Name: "catalogue" } leader && leader.LeaderNodeId == Id);

    /// <summary>Its link to the Raft leader of some group is cut.</summary>
    public bool IsCutFromLeader =>
        Site.Cluster.Logs.Values.Any(log => log.Leader is { } leader && Site.Cluster.IsCut(Id, leader.LeaderNodeId));

    public IEnumerable<DamagedTable> DamagedTables => Site.Cluster.Disks.GetValueOrDefault(Id) is { } disk
        ? disk.Damage.Select(one =>
            new DamagedTable(one.Key, one.Value, disk.Tables[one.Key].Logged.Position, disk.Tables[one.Key].Flushed.Position))
        : [];

    /// <summary>The number of Raft groups on its disk, including the catalogue and hidden tables.</summary>
    public int StoredGroupCount => Site.Cluster.Disks[Id].Tables.Count;

    public string Data => Path.Combine(Site.World.Files, Name);

    internal NodeProcess? Process => _process;

    internal NodeIdentity Identity
    {
        get => NodeIdentityFile.Decode(IdentityFile, File.ReadAllBytes(Path.Combine(Data, IdentityFile)));
        set => MirroredFile.Write(Path.Combine(Data, IdentityFile), NodeIdentityFile.Encode(value));
    }

    /// <summary>By path.</summary>
    internal Dictionary<string, byte[]> SmallFiles
    {
        get => Directory.GetFiles(Data, "*.json").ToDictionary(static path => path, File.ReadAllBytes);
        set
        {
            Array.ForEach(Directory.CreateDirectory(Data).GetFiles(), static file => file.Delete());
            foreach ((string path, byte[] content) in value)
                File.WriteAllBytes(path, content);
        }
    }

    /// <summary>What it has applied of a group, or has in its log if the group does not run; null: it lacks the group.</summary>
    public AppliedState? StateOf(long groupId) =>
        Site.Cluster.Hosts.GetValueOrDefault(Id)?.FindRunning(groupId)?.Applied
        ?? Site.Cluster.Disks.GetValueOrDefault(Id)?.Tables.GetValueOrDefault(groupId)?.Logged.Position;

    /// <summary>The staleness that a read of a table would report now; null: unknown.</summary>
    public TimeSpan? StalenessOf(string table) =>
        IsServing && _process!.WatermarkOf(table) is { } time and not TableFreshness.UnknownTimestamp ? Machine.GetElapsedTime(time) : null;

    /// <summary>Sets what happens to its packets to one node, of any site.</summary>
    /// <param name="bitsPerSecond">Null: unlimited. Ignored within a site.</param>
    public void SetPath(Node to, LinkState state, int? bitsPerSecond)
    {
        Link path = Site.World.Network.Between(Machine, to.Machine);
        (path.State, path.BitsPerSecond) = (state, bitsPerSecond);
        Site.World.Network.Review();
        if (to.Site == Site && (state == LinkState.Up ? Site.Cluster.Cuts.Remove((Id, to.Id)) : Site.Cluster.Cuts.Add((Id, to.Id))))
            Site.Cluster.Review();
    }

    /// <summary>Damages a table on its disk. Damage that closes the table also kills the node, as after a failed compaction.</summary>
    public void Damage(Incarnation table, TableDamage damage)
    {
        Disk disk = Site.Cluster.Disks[Id];
        foreach ((long groupId, _) in disk.Tables.Where(one => one.Value.Flushed.Position.Incarnation == table))
            disk.Damage[groupId] = damage;
        if (damage == TableDamage.Closed)
            _ = KillAsync();
        else
            Site.Cluster.Hosts.GetValueOrDefault(Id)?.OnDamage();
    }

    /// <summary>While true, repairs of damaged tables wait.</summary>
    public bool AreRepairsHeld { get => Site.Cluster.Disks[Id].AreRepairsHeld; set => Site.Cluster.Disks[Id].AreRepairsHeld = value; }

    /// <summary>The disk returns the right bytes again. The node must not run.</summary>
    public void UndoDamage(long groupId) => Site.Cluster.Disks[Id].Damage.Remove(groupId);

    /// <summary>
    /// Leaves its disk as if it had been emptied, and the node had fetched the same tables from its peers. The node must not run.
    /// </summary>
    public void ReplaceDisk()
    {
        Site.Cluster.Disks[Id].IsCopy = false;
        MirroredFile.Delete(Path.Combine(Data, "copy-id"));
    }

    /// <summary>Starts a process unless one runs.</summary>
    /// <returns>Completes when it serves calls, or has ended.</returns>
    public Task StartAsync()
    {
        if (!IsRunning)
        {
            SetPower(isOff: false);
            _process = new NodeProcess(this, Options());
        }
        return _process!.Started;
    }

    /// <summary>Runs a process with these flags instead of its site's options, until it is interrupted or has failed.</summary>
    public async Task RunAsync(string[] flags, CancellationToken interrupted)
    {
        Command command = new("node");
        NodeConfigFlags known = new(command);
        ParseResult parsed = command.Parse(flags);
        if (parsed.Errors is [var error, ..])
            throw new ArgumentException(error.Message, nameof(flags));
        _process = new NodeProcess(this, OptionsOf(known.Read(parsed).Settings.Select(one => KeyValuePair.Create(one.Name, one.Text))));
        using (interrupted.Register(() => _ = StopAsync()))
            await _process.Ended;
    }

    /// <summary>Opens the groups on its disk, for a process or for a test of the groups alone.</summary>
    public IGroupHost OpenGroups(GroupHostOptions options)
    {
        SimulatedHost host = new(Site.Cluster, Id, Site.Id, Machine, options, entry => Site.World.OnApplied(this, entry))
        {
            LeadsFirstEpoch = Site.Role == NodeRole.Leader && Identity.LeadsFirstEpoch,
            Proposed = (groupId, command) => Site.World.OnProposed(this, groupId, command),
        };
        Site.Cluster.Hosts.Add(Id, host);
        return host;
    }

    /// <summary>As by SIGTERM.</summary>
    public Task StopAsync()
    {
        IsPaused = false;
        return _process?.StopAsync() ?? Task.CompletedTask;
    }

    /// <summary>As by SIGKILL. It takes effect at once; the task completes when the node can be started again.</summary>
    public Task KillAsync()
    {
        _process?.Kill();
        return StopAsync();
    }

    /// <summary>Kills the node. Others notice it only by their timeouts.</summary>
    public Task LosePowerAsync()
    {
        SetPower(isOff: true);
        return KillAsync();
    }

    private void SetPower(bool isOff)
    {
        if (Machine.IsOff == isOff)
            return;
        Machine.IsOff = isOff;
        Site.World.Network.Review();
    }

    private NodeOptions Options()
    {
        Dictionary<string, string> own = new()
        {
            ["data-dir"] = Data,
            ["insecure"] = "true",
            ["site-name"] = Site.Name,
            ["api.address"] = $"http://{Endpoint}",
            ["raft.node-id"] = $"{Id}",
            ["raft.address"] = $"{Machine.Address}:8445",
            ["raft.initial-members"] = string.Join(',', Site.Nodes.Select(static node => $"{node.Id}={node.Machine.Address}:8445")),
        };
        if (Site.HasAddress)
            own["replication.address"] = AddressForSites;
        return OptionsOf(Site.Options.UnionBy(own, static option => option.Key));
    }

    private NodeOptions OptionsOf(IEnumerable<KeyValuePair<string, string>> settings)
    {
        NodeOptions defaults = new() { Role = Site.Role, MaxCallBytes = 256 << 20, OpenFiles = new OpenFileLimit(65_536) };
        OptionsOutcome outcome = OptionCatalog.Apply(defaults, settings);
        return outcome.Options ?? throw new InvalidOperationException(string.Join("; ", outcome.Errors));
    }
}
