using Microsoft.AspNetCore.Http;
using Microsoft.Extensions.Logging;
using Regatta.Api.Http;
using Regatta.Api.Http.Kv;
using Regatta.Core;
using Regatta.Node;
using Regatta.Node.Composition;
using Regatta.Node.Metrics;
using Regatta.Node.Options;
using Regatta.Node.Startup;
using Regatta.Server.Catalogue;
using Regatta.Server.Composition;
using Regatta.Server.Leadership;
using Regatta.Storage.DataDirectory;
using Regatta.Tables.Hosting;
using Regatta.Testing.Simulation.Groups;
using Regatta.Testing.Simulation.Networking;
using Regatta.Testing.Simulation.Scheduling;

namespace Regatta.Testing.Simulation;

/// <summary>
/// One run of the shipped node, composed by its own code. Killing it cuts it off from network and tables. It is then stopped unobserved, to
/// free its memory and its directory.
/// </summary>
internal sealed class NodeProcess
{
    private readonly Node _node;
    private readonly Sockets _sockets;
    private readonly CancellationTokenSource _terminated = new();
    private readonly TaskCompletionSource _started = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private readonly HashSet<int> _httpPorts = [];
    private RegattaNode? _running;

    public NodeProcess(Node node, NodeOptions options)
    {
        (_node, _sockets) = (node, new Sockets(node.Site.World.Network, node.Machine));
        Ended = RunAsync(options);
    }

    public Task Started => _started.Task;

    public Task Ended { get; }

    public CancellationToken Died => _sockets.Died;

    public IReadOnlyList<string> NotReadyReasons => _running?.NotReadyReasons ?? ["the node is starting"];

    public bool IsServing => _running is not null && !_terminated.IsCancellationRequested && !Ended.IsCompleted;

    public IEnumerable<(string Name, ITableStore Store)> Tables => _running!.Services.Get<ServedTables>().Snapshot.Tables
        .Select(static table => (table.Name, table.Group)).Prepend((Name: "the catalogue", _running.Services.Get<TableCatalogue>().Group))
        .Select(static table => (table.Name, (ITableStore)table.Group.Reader));

    public TableCatalogue Catalogue => _running!.Services.Get<TableCatalogue>();

    public SiteState State => _running!.Services.Get<SiteLeadership>().Current;

    public WitnessProbe? WitnessProbe => _running is null || Ended.IsCompleted
        ? null
        : field ??= new WitnessProbe(_running.Services, _node.Machine, _node.Site.World.Scheduler);

    public int? RestPort => IsServing ? _running!.RestAddress.Port : null;

    private NodeEnvironment Environment => new()
    {
        OpenGroups = (directory, options, _, _, token) => OpenGroupsAsync(directory, options, token),
        OpenChannel = _sockets.OpenChannel,
        BuildGrpcServer = (_, address, tls, port, services, connections, _, _) =>
            new Listener(_sockets, address, tls, connections).With(port, services),
        ServesHttp = false,
        HasFeatures = _node.Site.World.HasFeatures,
        SchemaEvaluator = new InlineSchemas(),
        NewHttpHandler = (_, _) => new InternetHandler(_node.Site.World, _sockets.Died),
    };

    public Task<HttpResponseMessage> SendAsync(HttpRequestMessage request, CancellationToken token)
    {
        IServiceProvider parts = _running!.Services;
        RequestDelegate serve = request.RequestUri!.AbsolutePath switch
        {
            "/readyz" => http => HttpBodies.WriteAsync(http, NotReadyReasons.Count == 0 ? 200 : 503, HttpBodies.TextContentType, ""),
            "/metrics" => http => CapturedRuntime.RunAlone(() => parts.Get<MetricsEndpoint>().ServeAsync(http)),
            _ => parts.Create<KvHttpApi>(parts.Get<GrpcPorts>().V1, false, new HostHeaderAllowlist([])).CreateHandler(),
        };
        return new HttpCall(_httpPorts).SendAsync(request, serve, parts.Get<PortFactory>().HttpConnections, token);
    }

    public long? WatermarkOf(string table) => _running!.Services.Get<ServedTables>().Snapshot.Find(table)?.Freshness.FreshAsOf;

    public void Kill() => _sockets.CloseAll();

    public Task StopAsync()
    {
        _terminated.Cancel();
        return Ended;
    }

    private async Task RunAsync(NodeOptions options)
    {
        using NodeLog log = new(_node, _sockets.Died);
        try
        {
            _running = await RegattaNode.StartAsync(options, Environment, log, _node.Machine, _terminated.Token);
            _started.SetResult();
            using (_terminated.Token.Register(() => _ = _running.StopAsync(_sockets.Died)))
                await _running.Stopped;
        }
        catch (Exception e)
        {
            if (!_terminated.IsCancellationRequested)
                log.CreateLogger("Process").Log(LogLevel.Critical, new EventId(0, "StartFailed"), e.Message, e, static (text, _) => text);
            _started.SetResult();
        }
        Kill();
    }

    private async Task<IGroupHost> OpenGroupsAsync(NodeDirectory directory, GroupHostOptions options, CancellationToken token)
    {
        Site site = _node.Site;
        if (directory.Identity.State == NodeState.New && site.Founders.IsEmpty)
            directory.BootstrapSingleNodeSite(await options.Site!.GetHistoryId!(token));
        else if (directory.Identity.State == NodeState.New)
            directory.Join(await options.Site!.GetHistoryId!(token), site.Founders);
        SimulatedHost host = (SimulatedHost)_node.OpenGroups(options);
        if (host.Disk.IsCopy)
            directory.ContinueFromCopy();
        host.Disk.IsCopy = false;
        _sockets.Died.Register(host.Crash);
        return host;
    }

    private sealed class InternetHandler(World world, CancellationToken died) : HttpMessageHandler
    {
        protected override async Task<HttpResponseMessage> SendAsync(HttpRequestMessage request, CancellationToken cancellationToken)
        {
            await Task.Delay(world.Scheduler.Milliseconds(1, 20), world.Clock, cancellationToken);
            died.ThrowIfCancellationRequested();
            return await world.Internet(request, cancellationToken);
        }
    }
}
