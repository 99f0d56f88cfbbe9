using Regatta.Testing.Simulation.Groups;
using Regatta.Testing.Simulation.Networking;
using Regatta.Testing.Simulation.Scheduling;

namespace Regatta.Testing.Simulation;

/// <summary>
/// Sites of real nodes on one thread, in virtual time. The seed and the scenario decide everything that happens. The first run takes over
/// the process's thread pool for good. See docs/design/decisions/0060.
/// </summary>
public sealed class World
{
    private static readonly TimeSpan StopLimit = TimeSpan.FromMinutes(1);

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

    public Scheduler Scheduler { get; }

    public Network Network { get; }

    /// <summary>The true time.</summary>
    public TimeProvider Clock { get; }

    public IReadOnlyList<Site> Sites => _sites;

    /// <summary>An empty directory, deleted after the run.</summary>
    public string Files { get; } = Directory.CreateDirectory(Path.Combine(ProcessFiles.Root, "run")).FullName;

    /// <summary>Answers the checks and webhooks of releases.</summary>
    public Func<HttpRequestMessage, CancellationToken, Task<HttpResponseMessage>> Internet { get; set; } =
        static (_, _) => throw new HttpRequestException(HttpRequestError.ConnectionError, "Connection refused");

    internal Snapshots Snapshots { get; } = new();

    /// <summary>Adds a site whose nodes have empty disks and do not run yet.</summary>
    /// <param name="isLeader">It is started by <c>regatta leader</c>.</param>
    public Site AddSite(string name, int nodes, bool isLeader)
    {
        _sites.Add(new Site(this, name, _sites.Count, nodes, isLeader));
        return _sites[^1];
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
                Scheduler.Run(Task.WhenAll(_sites.Select(static site => site.KillAsync())), StopLimit);
            }
            finally
            {
                Directory.Delete(Files, recursive: true);
            }
        }
    }

    internal void OnLogged(LoggedMessage message) => Logged?.Invoke(this, message);

    internal void OnApplied(Node node, AppliedEntry entry) => Applied?.Invoke(this, (node, entry));
}
