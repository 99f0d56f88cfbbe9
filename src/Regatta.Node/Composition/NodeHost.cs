using Microsoft.AspNetCore.Builder;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Regatta.Api.Http;
using Regatta.Api.Http.Kv;
using Regatta.Api.RemoteSites;
using Regatta.Api.Transport;
using Regatta.Api.V1;
using Regatta.Core;
using Regatta.Node.Metrics;
using Regatta.Node.Options;
using Regatta.Node.Startup;
using Regatta.Security;
using Regatta.Security.Connections;
using Regatta.Server;
using Regatta.Server.Access;
using Regatta.Server.Catalogue;
using Regatta.Server.Operations.Repairs;
using Regatta.Server.Options;
using Regatta.Server.Releases.Judging;
using Regatta.Server.Releases.Webhooks;
using Regatta.Server.Sites;
using Regatta.Server.Sites.Joining;
using Regatta.Server.Sites.Reports;
using Regatta.Storage;
using Regatta.Storage.DataDirectory;
using Regatta.Tables;
using Regatta.Tables.Hosting;
using Regatta.WebConsole;

namespace Regatta.Node.Composition;

/// <summary>
/// Starts a node's components in dependency order, and closes them in reverse order. The data directory comes first, then the operators'
/// HTTP port, the Raft groups, and finally a .NET host with the server and its gRPC ports. If startup fails, everything that has already
/// started is closed.
/// </summary>
internal sealed partial class NodeHost(NodeOptions options, NodeEnvironment environment, RecentLog loggers, TimeProvider time)
{
    private readonly Stack<Func<CancellationToken, Task>> _close = new();
    private readonly StartProgress _progress = new();
    private readonly ReloadableSettings _settings = environment.Settings ?? new(options.LogLevel);
    private readonly AllowedHosts _hosts = new(options.RestAllowedHosts);
    private readonly PortFactory _ports = new(options, environment, time, loggers);
    private readonly SiteJoin _join =
        new(new GrpcInvitations(options, time, environment.OpenChannel).RedeemAsync, options, time, loggers.CreateLogger<SiteJoin>());
    private readonly ILogger _logger = loggers.CreateLogger<NodeHost>();
    private Task<string>? _diskFailure;
    private volatile RestHandlers? _started;

    /// <summary>Starts all components of the node.</summary>
    /// <returns>The node's service provider, and the address of its HTTP port.</returns>
    /// <exception cref="NodeStartException">The node cannot start with its options.</exception>
    public async Task<(IServiceProvider Parts, ListenAddress RestAddress)> StartAsync(CancellationToken cancellationToken)
    {
        try
        {
            return await OpenAsync(cancellationToken);
        }
        catch (Exception e)
        {
            // A disk failure also closes the Raft groups, so the exception might only say that a table is closed. Report the disk failure
            // instead, because it is the root cause.
            string? disk =
                e is TableClosedException or NodeStartException && _diskFailure is { IsCompleted: true } ? await _diskFailure : null;
            await CloseAsync(new CancellationToken(canceled: true));
            if (disk is not null || e is JoinException
                || e is StorageException or InvalidDataException or IOException or UnauthorizedAccessException or CertificateException)
                throw new NodeStartException(disk ?? e.Message, e);
            throw;
        }
    }

    /// <summary>Drains and closes all components of the node, even if some fail to close.</summary>
    /// <param name="cutShort">When cancelled, running calls are aborted instead of drained.</param>
    public async Task CloseAsync(CancellationToken cutShort)
    {
        while (_close.TryPop(out Func<CancellationToken, Task>? close))
        {
            try
            {
                await close(cutShort);
            }
            catch (Exception e)
            {
                LogCloseFailed(e);
            }
        }
    }

    private async Task<(IServiceProvider, ListenAddress)> OpenAsync(CancellationToken cancellationToken)
    {
        NodeDirectory directory = NodeDirectory.OpenInSite(options.DataDirectory, options.Role, options.RaftNodeId);
        _close.Push(_ =>
        {
            directory.Dispose();
            return Task.CompletedTask;
        });
        if (directory.RepairSmallFiles(time.GetUtcNow()) is { } repaired)
            LogRepaired(directory.Root, repaired);
        RevokedKeys revoked = new(directory.RevokedKeysPath, time, loggers.CreateLogger<RevokedKeys>());
        bool hasPeers = directory.Identity is { State: not NodeState.New, Nodes: var nodes }
            && (nodes.IsEmpty ? options.HasOtherNodes : nodes.Count > 1);
        _close.Push(_ => _join.StopRetryingAsync());
        if (await _join.StartAsync(directory, revoked, hasPeers, cancellationToken) is { } joined)
            options = JoinSettings.Complete(options, joined);
        ThrowUnlessItFits(directory.Identity);

        NodeCertificates certificates = new(options, revoked, hasPeers, time, loggers.CreateLogger<CertificateStore>());
        _settings.CertificateReloadRequested += certificates.Reload;
        _close.Push(_ =>
        {
            _settings.CertificateReloadRequested -= certificates.Reload;
            return Task.CompletedTask;
        });
        ListenAddress rest = environment.ServesHttp ? await StartRestAsync(certificates, cancellationToken) : options.RestAddress;

        // Bootstrap a new single-node site now. A new node of a multi-node site must first contact the other nodes.
        if (directory.Identity.State == NodeState.New && !options.HasOtherNodes)
            directory.Found(await NewHistoryAsync(cancellationToken));
        ArrivalStore arrivals = new(directory);
        GroupHostOptions hosting =
            GroupHosting.Options(options, certificates, NewHistoryAsync) with { Progress = _progress, ExpectAgain = arrivals.ExpectAgain };
        IGroupHost groups = await environment.OpenGroups(directory, hosting, loggers, time, cancellationToken);
        _close.Push(_ => groups.DisposeAsync().AsTask());
        _diskFailure = groups.Failure;
        if (options.Role == NodeRole.Follower && !groups.OnDisk.Contains(CatalogueKeys.CatalogueGroup))
            arrivals.ExpectCatalogue();
        NodeOptions upstream =
            options with { ReplicationLeaderAddress = [.. options.ReplicationLeaderAddress.Union(StoredLeaderAddresses.Read(directory))] };
        bool hasUpstream = upstream.ReplicationLeaderAddress.Length > 0 && !GoHistory.Is(directory.Identity.History);
        TableCatalogue catalogue = await new CatalogueStart(
            directory, groups,
            hasUpstream ? calls => GroupHosting.WithUpstreamAsync(upstream, certificates, time, environment.OpenChannel, calls) : null,
            _progress, time, loggers.CreateLogger<CatalogueStart>()).OpenAsync(cancellationToken);

        IHost host = Build(directory, certificates, groups, catalogue, arrivals);
        _close.Push(_ => ((IAsyncDisposable)host).DisposeAsync().AsTask());
        // Construct the services before registering StopAsync, so that there is nothing to stop if a constructor throws.
        host.Services.GetServices<IHostedService>();
        _close.Push(host.StopAsync);
        await host.StartAsync(cancellationToken);
        _started = environment.ServesHttp ? Handlers(host.Services, certificates) : null;
        return (host.Services, rest);

        Task<Guid> NewHistoryAsync(CancellationToken token) =>
            GroupHosting.NewHistoryAsync(options, certificates, _progress, loggers, time, environment.OpenChannel, token);
    }

    private async Task<ListenAddress> StartRestAsync(NodeCertificates certificates, CancellationToken cancellationToken)
    {
        WebServer rest = RestServer.Build(
            options.RestAddress, _ports.Tls("rest.address", certificates.Rest), _hosts, options.RestReadTimeout, () => _started,
            () => "the node is starting: " + _progress.WaitsFor, MapRoutes, _ports.ForTools(), loggers);
        _close.Push(_ => _ports.CloseAsync(rest));
        await _ports.StartAsync(rest, "rest.address", cancellationToken);
        return rest.Address;
    }

    private IHost Build(
        NodeDirectory directory, NodeCertificates certificates, IGroupHost groups, TableCatalogue catalogue, ArrivalStore arrivals)
    {
        HostApplicationBuilder builder = Host.CreateEmptyApplicationBuilder(new HostApplicationBuilderSettings());
        // Start the Prometheus exporter first, so that it records metrics from the first API call on.
        if (environment.ServesHttp)
            builder.Services.AddStartStep<PrometheusExport>(static (_, _) => Task.CompletedTask);
        builder.Services
            // Disable the host's shutdown timeout: each component enforces its own, using the node's TimeProvider.
            .Configure<HostOptions>(static host => host.ShutdownTimeout = Timeout.InfiniteTimeSpan)
            .AddSingleton<IHostLifetime, InertLifetime>()
            .AddSingleton<ILoggerFactory>(new QuietLoggers(loggers))
            .AddSingleton(time).AddSingleton(options).AddSingleton<ServerOptions>(options).AddSingleton(_progress).AddSingleton(_ports)
            .AddSingleton(directory).AddSingleton(certificates).AddSingleton(catalogue).AddSingleton(arrivals).AddSingleton(_join)
            .AddSingleton(groups).AddSingleton(groups.Site).AddSingleton(groups.Membership)
            // Checks never use the proxy, because its failure would count against the release.
            .AddWithHttp<ReleaseChecks>(() => environment.NewHttpHandler(null, options.ReleaseHostFilter()))
            .AddWithHttp<WebhookClient>(() => environment.NewHttpHandler(HttpsProxy.OfEnvironment, options.ReleaseHostFilter()))
            .AddSingleton(environment.Schemas)
            .Add<LoopFailure>().Add<FailingLoops>().AddSingleton(_settings).AddSingleton(loggers)
            .AddLoop<NodeCertificates>(static stores => stores.RunAsync)
            .AddNodeMetrics()
            .AddServer(options)
            .AddLoop<AccessControl>(control => token => certificates.Revoked.RunAsync(control, token))
            .AddApi(options, catalogue.FollowsGoRegatta, environment.OpenChannel);
        return builder.Build();
    }

    private void MapRoutes(WebApplication application)
    {
        KvApi.Map(application, () => _started?.Kv);
        ConsoleFiles.Map(application, () => _started?.TokenEndpoint() ?? options.Oidc.Issuer, HttpCompression.SendAsync);
    }

    private RestHandlers Handlers(IServiceProvider parts, NodeCertificates certificates)
    {
        GrpcPorts ports = parts.Get<GrpcPorts>();
        bool needsName = certificates.Api is { NeedsClientCertificate: true };
        JsonApi json = new(ports.V1, ConnectProtocol.Instance, parts.Get<Authorizer>(), needsName, options.MaxRequestBytes, time);
        parts.Get<V1Services>().AddTo(json);
        StalenessGauge staleness = parts.Get<StalenessGauge>();
        SiteLeadership leadership = parts.Get<SiteLeadership>();
        return new RestHandlers(
            parts.Get<Readiness>(), () => leadership.Leads ? "" : staleness.Stalest(), parts.Get<MetricsEndpoint>().ServeAsync, json,
            parts.Create<KvApi>(ports.V1, needsName, _hosts).Handler(), parts.Get<Authorizer>(),
            () => ports.V1.IdTokens?.Describe().Browser?.TokenEndpoint);
    }

    // Throws if the options contradict the membership stored in the data directory. raft.initial-members takes effect only at the first
    // start, so a mismatch would otherwise be silently ignored.
    private void ThrowUnlessItFits(NodeIdentity identity)
    {
        if (SecurityRules.ProblemsWith(options, identity.Nodes).FirstOrDefault() is { } exposed)
            throw new NodeStartException(exposed);
        bool isAlone = identity is { State: NodeState.Member, Founders.IsEmpty: true };
        if (isAlone != options.HasOtherNodes || identity.State == NodeState.New || !identity.Nodes.IsEmpty)
            return;
        throw new NodeStartException(isAlone
            ? $"{options.DataDirectory} belongs to a site of one node, but raft.initial-members names several: "
                + "start it as a single node, and add the others with `regatta node add`"
            : $"{options.DataDirectory} belongs to a site of several nodes: list all of them in raft.initial-members");
    }

    [LoggerMessage(LogLevel.Warning, "Damaged files repaired in {Directory}: {Files}")]
    private partial void LogRepaired(string directory, string files);

    [LoggerMessage(LogLevel.Warning, "Closing a component failed while the node stopped")]
    private partial void LogCloseFailed(Exception e);
}
