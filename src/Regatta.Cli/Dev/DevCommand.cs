using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Nodes;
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
    private const string Table = "default";

    public static Command Create(CommandContext context)
    {
        ValueOption<int?> nodes = new("--nodes", "N", "Number of nodes in the first site: 1, 3 or 5. [default: as in the last run, or 3]");
        ValueOption<string?> sites = new("--sites", "N|NAMES",
            "Number of sites (1 to 10), or their names, such as eu,us,asia. The first starts as the leader site; the others have one "
                + "node each. Other commands reach a site with --context dev-NAME. [default: as in the last run, or 1]");
        ValueOption<int> port = new("--base-port", "P",
            "The first node uses P for clients, P+1 for replication, P+2 for peers, P+3 for HTTP and P+4 for etcd clients (2379 with the "
                + "default P). The second node starts at P+10, the second site at P+100, and so on. Use 0 to pick free ports.",
            defaultValue: DevPorts.Default);
        ValueOption<string?> directory = new("--data-dir", "DIR",
            $"Data directory, kept between runs. [default: {DevManifest.Variable}, or regatta/dev under XDG_STATE_HOME or ~/.local/state]")
        {
            Recursive = true,
        };
        ValueOption<string> level = new("--log-level", "LEVEL", "DEBUG, INFO, WARN or ERROR.", defaultValue: "WARN");
        Command command = new("dev",
            "Run one or more sites for development, in one process on 127.0.0.1, until Ctrl-C. Creates the table `default` and prints "
                + "`ready` once every node is ready. Use `regatta dev set` in another terminal to stop, cut off and delay sites.")
        {
            nodes, sites, port, directory, level,
        };
        command.Add(DevSetCommand.Create(context, Root));
        command.SetAction((parsed, token) =>
        {
            string root = Root(parsed);
            ThrowIfUnreadable(root);
            // By default, start the same sites as the last run. Any of them may have been promoted, so omitting one could omit the leader
            // site.
            DevManifest? last = DevManifest.Load(root);
            DevTopology size = DevTopology.Parse(parsed.GetValue(nodes) ?? last?.Nodes ?? 3, parsed.GetValue(sites) ?? last?.Sites ?? "1");
            return RunAsync(root, size, Options(root, size, parsed.GetValue(port), parsed.GetValue(level)!), context, token);
        });
        return command;

        string Root(ParseResult parsed) => (parsed.GetValue(directory) ?? DevManifest.DefaultDirectory(context.Environment)) switch
        {
            null => throw CommandException.Usage("cannot find your home directory to store the data in", "pass --data-dir"),
            "" => throw CommandException.Usage("--data-dir must not be an empty string", "name a directory, or leave the option out"),
            string root => Path.GetFullPath(root),
        };
    }

    /// <summary>Builds the options for every node, ordered by site.</summary>
    /// <param name="root">The directory that holds the data of all sites.</param>
    /// <param name="port">The client port of the first node, or 0 to choose free ports automatically.</param>
    /// <param name="level">The nodes' log level.</param>
    public static NodeOptions[] Options(string root, DevTopology size, int port, string level)
    {
        DevPorts ports = DevPorts.From(port, size, root);
        return [.. size.All.Select(place => Options(root, place.Site, place.Node, size, ports, level))];
    }

    private static async Task<int> RunAsync(
        string root, DevTopology size, NodeOptions[] options, CommandContext context, CancellationToken stop)
    {
        using IDisposable locked = Lock(root);
        await using DevNetwork network = new(options.Select(static node => node.ClusterName).Distinct(), context.Clock);
        using DevControl control = new();
        NodeSupervisor supervisor = new(
            nodes =>
            {
                DevSites sites = new(nodes, network);
                Publish(sites);
                return DevWelcome.Lines(sites, root, context.Environment);
            },
            (nodes, running) => control.ServeAsync(async (request, token) =>
            {
                DevSites sites = new(nodes, network);
                await sites.ApplyAsync(request, token);
                // Publish the addresses again, because a restarted node gets new ports if the operating system assigns them.
                Publish(sites);
                return sites.Describe();
            }, running));
        return await NodeRunner.RunAsync(network.Connect(options), context, supervisor, readSettings: null, stop);

        void Publish(DevSites sites) =>
            new DevManifest(control.Port, control.RunId, sites.Contexts(), size.Nodes, string.Join(',', size.Names)).Save(root);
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
    private static IDisposable Lock(string root)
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

    private static NodeOptions Options(string root, int site, int node, DevTopology size, DevPorts ports, string level)
    {
        string name = size.Sites > 1 ? $"{size.Names[site]}-node-{node}" : "";
        string members = string.Join(
            ',', Enumerable.Range(1, site == 0 ? size.Nodes : 1).Select(member => $"{member}={ports.PeerAddress(site, member)}"));
        string leaders = string.Join(',', Enumerable.Range(1, size.Nodes).Select(member => ports.ReplicationUrl(0, member)));
        KeyValuePair<string, string> ofSite = site == 0 ? new("tables.names", Table) : new("replication.leader-address", leaders);
        OptionsOutcome outcome = OptionCatalog.Apply(
            new NodeOptions { Role = site == 0 ? NodeRole.Leader : NodeRole.Follower },
            [
                new("site-name", size.Names[site]),
                new("data-dir", Path.Combine(root, $"site-{site}", $"node-{node}")),
                new("log-level", level),
                new("node-name", name),
                new("api.address", ports.ClientUrl(site, node)),
                new("replication.address", ports.ReplicationUrl(site, node)),
                new("rest.address", ports.RestUrl(site, node)),
                new("etcd.listen", $"{ports.EtcdPort(site, node)}={Table}"),
                new("raft.node-id", $"{node}"),
                new("raft.address", ports.PeerAddress(site, node)),
                new("raft.initial-members", members),
                ofSite,
            ]);
        return outcome.Options ?? throw CommandException.Usage(string.Join("; ", outcome.Errors));
    }
}
