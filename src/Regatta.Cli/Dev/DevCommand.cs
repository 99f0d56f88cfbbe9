using System.CommandLine;
using Regatta.Cli.Commands;
using Regatta.Cli.Input;
using Regatta.Cli.Nodes;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;
using Regatta.Node.Options;
using Regatta.Platform;
using Regatta.Storage;
using Regatta.Storage.DataDirectory;

namespace Regatta.Cli.Dev;

/// <summary><c>regatta dev</c>: runs whole sites in one process on loopback, for development.</summary>
internal static class DevCommand
{
    private const string DefaultTable = "default";

    public static Command Create(CommandContext context)
    {
        ValueOption<int?> nodes = new("--nodes", "N", "Number of nodes in the first site: 1, 3 or 5. [default: as in the last run, or 3]");
        ValueOption<string?> sites = new("--sites", "N|NAMES",
            "Number of sites (1 to 10), or their names, such as eu,us,asia. The first starts as the leader site; the others have one "
                + "node each. Other commands reach a site with --context dev-NAME. [default: as in the last run, or 1]");
        ValueOption<int> port = new("--base-port", "P",
            "The first node uses P for clients, P+1 for replication, P+2 for peers, P+3 for HTTP and P+4 for etcd clients (2379 with the "
                + "default P). The second node starts at P+10, the second site at P+100, and so on. Use 0 to pick free ports.",
            defaultValue: DevPorts.DefaultBasePort);
        ValueOption<string?> directory = new("--data-dir", "DIR",
            $"Data directory, kept between runs. [default: {DevManifest.DirectoryEnvVar}, "
                + "or regatta/dev under XDG_STATE_HOME or ~/.local/state]")
        {
            Recursive = true,
        };
        ValueOption<string> logLevel = new("--log-level", "LEVEL", "DEBUG, INFO, WARN or ERROR.", defaultValue: "WARN");
        Option<string?> output = CommonCliOptions.CreateOutputOption();
        output.Description = "For programs: print only the addresses of the nodes, in this format, once all are ready.";
        output.Recursive = false;
        Command command = new("dev",
            "Run one or more sites for development, in one process on 127.0.0.1, until Ctrl-C. Three or more sites get witnesses. "
                + "Creates the table `default` and prints "
                + "`ready` once every node is ready. Use `regatta dev set` in another terminal to stop, cut off and delay sites.")
        {
            nodes, sites, port, directory, logLevel, output,
        };
        command.Add(DevSetFaultCommand.Create(context, GetDataDirectory));
        command.SetAction(async (parsed, token) =>
        {
            string root = GetDataDirectory(parsed);
            ThrowIfUnreadable(root);
            // By default, start the same sites as the last run. Any of them may have been promoted, so omitting one could omit the leader
            // site.
            DevManifest? lastRun = DevManifest.Load(root);
            DevTopology topology =
                DevTopology.Parse(parsed.GetValue(nodes) ?? lastRun?.Nodes ?? 3, parsed.GetValue(sites) ?? lastRun?.Sites ?? "1");
            using DevPorts ports = DevPorts.Allocate(parsed.GetValue(port), topology, root);
            NodeOptions[] options = CreateNodeOptions(root, topology, ports, parsed.GetValue(logLevel)!);
            return await RunAsync(root, topology, options, CommonCliOptions.ParseFormat(parsed.GetValue(output)), context, token);
        });
        return command;

        string GetDataDirectory(ParseResult parsed) => (parsed.GetValue(directory)
            ?? DevManifest.GetDefaultDirectory(context.Environment)) switch
        {
            null => throw CommandException.UsageError("cannot find your home directory to store the data in", "pass --data-dir"),
            string root => Path.GetFullPath(root),
        };
    }

    /// <summary>Builds the options for every node, ordered by site.</summary>
    public static NodeOptions[] CreateNodeOptions(string root, DevTopology topology, DevPorts ports, string logLevel) =>
        [.. topology.AllNodes.Select(id => CreateNodeOptions(root, id.Site, id.Node, topology, ports, logLevel))];

    /// <param name="format">The format of the addresses, or null to print the banner.</param>
    private static async Task<int> RunAsync(
        string root, DevTopology topology, NodeOptions[] options, OutputFormat? format, CommandContext context, CancellationToken stop)
    {
        using IDisposable directoryLock = LockDirectory(root);
        await using SimulatedDevNetwork network = new(options.Select(static node => node.ClusterName).Distinct(), context.Clock);
        using DevControlChannel control = new();
        NodeRunnerHooks supervisor = new(
            nodes =>
            {
                DevSiteController sites = new(nodes, network);
                string siteNames = string.Join(',', topology.SiteNames);
                new DevManifest(control.Port, control.RunId, sites.GetCliContexts(), topology.FirstSiteNodeCount, siteNames).Save(root);
                return format is null ? DevBanner.GetLines(sites, root, context.Environment) : [];
            },
            (nodes, output) =>
            {
                if (format is null)
                    output.WriteLine(NodeRunner.ReadyLine);
                else
                    new DevSiteController(nodes, network).WriteAddresses(output, format.Value);
            },
            (nodes, running) => control.ServeAsync(async (request, token) =>
            {
                DevSiteController sites = new(nodes, network);
                await sites.ApplyFaultAsync(request, token);
                return sites.RenderStatusTable();
            }, running))
        {
            PrepareAsync = (nodes, running) => new DevWitnesses(nodes, context).PrepareAsync(running),
        };
        return await NodeRunner.RunAsync(network.StartProxies(options), context, supervisor, readSettings: null, stop);
    }

    /// <summary>
    /// Throws if an existing node directory is unreadable, for example because it uses another storage format version. Call this before
    /// writing anything, so that the data directory never mixes format versions.
    /// </summary>
    private static void ThrowIfUnreadable(string root)
    {
        try
        {
            string[] sites = Directory.Exists(root) ? Directory.GetDirectories(root, "site-*") : [];
            foreach (string node in sites.SelectMany(Directory.GetDirectories))
                NodeDirectory.ThrowIfUnreadable(node);
        }
        catch (Exception e) when (e is StorageException or UnauthorizedAccessException)
        {
            throw new CommandException(ExitCode.Failed, e.Message, $"pass another --data-dir, or delete {root} to start without its data");
        }
    }

    /// <summary>
    /// Locks the directory against a second <c>regatta dev</c>. The nodes' own locks are not enough, because a node stopped with <c>regatta
    /// dev set</c> releases its lock.
    /// </summary>
    private static IDisposable LockDirectory(string root)
    {
        string path = Path.Combine(root, "dev.lock");
        try
        {
            Directory.CreateDirectory(root);
            return LockFile.TryAcquire(path) ?? throw new CommandException(ExitCode.Failed, $"`regatta dev` is already running in {root}",
                "for a second instance, pass another --data-dir and --base-port; to restart stopped sites, run `regatta dev set '*' up`");
        }
        catch (Exception e) when (e is IOException or UnauthorizedAccessException)
        {
            throw new CommandException(ExitCode.Failed, $"{path} cannot be created: {e.Message}", "choose another --data-dir");
        }
    }

    private static NodeOptions CreateNodeOptions(string root, int site, int node, DevTopology topology, DevPorts ports, string logLevel)
    {
        string name = topology.SiteCount > 1 ? $"{topology.SiteNames[site]}-node-{node}" : "";
        string members = string.Join(
            ',', Enumerable.Range(1, site == 0 ? topology.FirstSiteNodeCount : 1)
                .Select(member => $"{member}={ports.PeerAddress(site, member)}"));
        string leaders =
            string.Join(',', Enumerable.Range(1, topology.FirstSiteNodeCount).Select(member => ports.ReplicationUrl(0, member)));
        KeyValuePair<string, string> roleSetting = site == 0
            ? new("tables.names", DefaultTable)
            : new("replication.leader-address", leaders);
        OptionsOutcome outcome = OptionCatalog.Apply(
            new NodeOptions { Role = site == 0 ? NodeRole.Leader : NodeRole.Follower, IsDevelopmentSite = true },
            [
                new("site-name", topology.SiteNames[site]),
                new("data-dir", Path.Combine(root, $"site-{site}", $"node-{node}")),
                new("log-level", logLevel),
                new("node-name", name),
                new("releases.allowed-hosts", "*"),
                new("api.address", ports.ClientUrl(site, node)),
                new("replication.address", ports.ReplicationUrl(site, node)),
                new("rest.address", ports.RestUrl(site, node)),
                new("etcd.listen", $"{ports.EtcdPort(site, node)}={DefaultTable}"),
                new("raft.node-id", $"{node}"),
                new("raft.address", ports.PeerAddress(site, node)),
                new("raft.initial-members", members),
                roleSetting,
            ]);
        return outcome.Options ?? throw CommandException.UsageError(string.Join("; ", outcome.Errors));
    }
}
