using Regatta.Core;
using Regatta.Testing.Simulation.Groups;
using Regatta.Testing.Simulation.Networking;
using Regatta.Testing.Simulation.Scheduling;

namespace Regatta.Testing.Simulation;

/// <summary>
/// Sites of real nodes on one thread, in virtual time. The seed and the scenario decide everything that happens. The first run takes over
/// the process's thread pool for good. See docs/contributing/simulator.md#how-it-works.
/// </summary>
public sealed class World
{
    internal const string Loopback = "127.0.0.1";

    private static readonly TimeSpan StopTimeout = TimeSpan.FromMinutes(1);

    private readonly List<Site> _sites = [];

    public World(int seed)
    {
        // Otherwise the container of every node would compile code.
        AppContext.SetSwitch("Microsoft.Extensions.DependencyInjection.DisableDynamicEngine", true);
        Scheduler = new Scheduler(seed);
        Network = new Network(Scheduler);
        Clock = new Machine(Scheduler, "scenario", "", "");
    }

    /// <summary>A running node has logged a message of the level Information or above.</summary>
    public event EventHandler<LoggedMessage>? Logged;

    public event EventHandler<(Node Node, AppliedEntry Entry)>? Applied;

    /// <summary>A node has passed a command to one of its Raft groups.</summary>
    public event EventHandler<(Node Node, long GroupId, TableCommand Command)>? Proposed;

    /// <summary>A recovery has logged its next phase, which can end within the same piece of work.</summary>
    internal event EventHandler? PhaseEntered;

    public Scheduler Scheduler { get; }

    public Network Network { get; }

    /// <summary>If false, nodes start without releases, backups, purges, quotas and the link to Go Regatta.</summary>
    public bool HasFeatures { get; init; } = true;

    /// <summary>The true time.</summary>
    public TimeProvider Clock { get; }

    public IReadOnlyList<Site> Sites => _sites;

    /// <summary>An empty directory, deleted after the run.</summary>
    public string Files { get; } = Directory.CreateDirectory(Path.Combine(ProcessFiles.Root, "run")).FullName;

    /// <summary>Answers the checks and webhooks of releases.</summary>
    public Func<HttpRequestMessage, CancellationToken, Task<HttpResponseMessage>> Internet { get; set; } =
        static (_, _) => throw new HttpRequestException(HttpRequestError.ConnectionError, "Connection refused");

    internal Snapshots Snapshots { get; } = new();

    /// <summary>Disposed after the run.</summary>
    internal List<IDisposable> Resources { get; } = [];

    /// <summary>Adds a site whose nodes have empty disks and do not run yet.</summary>
    /// <param name="isLeader">It is started by <c>regatta leader</c>.</param>
    public Site AddSite(string name, int nodes, bool isLeader)
    {
        _sites.Add(new Site(this, name, $"10.{_sites.Count / 256}.{_sites.Count % 256}", nodes, isLeader));
        return _sites[^1];
    }

    /// <summary>Adds a site whose nodes differ by their ports only. Start them by <see cref="Node.RunAsync"/>.</summary>
    public Site AddLoopbackSite(int nodes, bool isLeader)
    {
        _sites.Add(new Site(this, $"site{_sites.Count + 1}", subnet: null, nodes, isLeader));
        return _sites[^1];
    }

    public ClientProcess NewLoopbackClient() => new(Network, new Machine(Scheduler, "client", "", Loopback));

    /// <summary>Sends a request to the rest.address of a node on loopback, which has only /readyz, /metrics and /v1/.</summary>
    public async Task<HttpResponseMessage> SendOnLoopbackAsync(HttpRequestMessage request, CancellationToken token)
    {
        await Task.Delay(TimeSpan.FromMilliseconds(1), Clock, token);
        int port = Network.Proxies.GetValueOrDefault(request.RequestUri!.Port)?.Target ?? request.RequestUri.Port;
        NodeProcess? serving = _sites.SelectMany(static site => site.Nodes).Select(static node => node.Process)
            .FirstOrDefault(process => process?.RestPort == port);
        return await (serving?.SendAsync(request, token)
            ?? throw new HttpRequestException(HttpRequestError.ConnectionError, "Connection refused"));
    }

    /// <summary>Runs a scenario, throws its exception, and ends all nodes. Call it once.</summary>
    /// <param name="limit">In virtual time.</param>
    public void Run(Func<Task> scenario, TimeSpan limit)
    {
        try
        {
            Scheduler.Run(scenario(), limit);
        }
        finally
        {
            try
            {
                Scheduler.Run(Task.WhenAll(_sites.Select(static site => site.KillAsync())), StopTimeout);
            }
            finally
            {
                Resources.ForEach(static resource => resource.Dispose());
                Directory.Delete(Files, recursive: true);
            }
        }
    }

    internal void OnLogged(LoggedMessage message) => Logged?.Invoke(this, message);

    internal void OnApplied(Node node, AppliedEntry entry) => Applied?.Invoke(this, (node, entry));

    internal void OnProposed(Node node, long groupId, TableCommand command) => Proposed?.Invoke(this, (node, groupId, command));

    internal void OnPhaseEntered() => PhaseEntered?.Invoke(this, EventArgs.Empty);
}
