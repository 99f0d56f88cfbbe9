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
using Regatta.Raft.DotNext;
using Regatta.Security;
using Regatta.Server;
using Regatta.Server.Access;
using Regatta.Server.Catalogue;
using Regatta.Server.Composition;
using Regatta.Server.Features.GoRegatta;
using Regatta.Server.Health;
using Regatta.Server.Leadership;
using Regatta.Server.Membership.Joining;
using Regatta.Server.Operations.Repairs;
using Regatta.Server.Options;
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
internal sealed partial class NodeHost(NodeOptions options, NodeEnvironment environment, RecordingLoggerFactory loggers, TimeProvider time)
{
    private readonly Stack<Func<CancellationToken, Task>> _closeActions = new();
    private readonly StartupStatus _startupProgress = new();
    private readonly ReloadableSettings _settings = environment.Settings ?? new(options.LogLevel);
    private readonly HostHeaderAllowlist _allowedHosts = new(options.RestAllowedHosts);
    private readonly PortFactory _portFactory = new(options, environment, time, loggers);
    private readonly SiteJoinClient _joinClient =
        new(new GrpcInvitationClient(options, time, environment.OpenChannel).RedeemAsync, options, time,
            loggers.CreateLogger<SiteJoinClient>());
    private readonly ILogger _logger = loggers.CreateLogger<NodeHost>();
    private Task<string>? _diskFailure;
    private volatile RestHandlers? _restHandlers;

    /// <exception cref="NodeStartException">The node cannot start with its options.</exception>
    public async Task<(IServiceProvider Services, ListenAddress RestAddress)> StartAsync(CancellationToken cancellationToken)
    {
        try
        {
            return await OpenAsync(cancellationToken);
        }
        catch (Exception e)
        {
            // A disk failure also closes the Raft groups, so the exception might only say that a table is closed. Report the disk failure
            // instead, because it is the root cause.
            string? diskError =
                e is TableClosedException or NodeStartException or IOException && _diskFailure is { IsCompleted: true }
                    ? await _diskFailure
                    : null;
            await CloseAsync(new CancellationToken(canceled: true));
            if (diskError is not null || e is JoinException
                || e is StorageException or InvalidDataException or IOException or UnauthorizedAccessException or CertificateException)
                throw new NodeStartException(diskError ?? e.Message, e);
            throw;
        }
    }

    /// <summary>Drains and closes all components of the node, even if some fail to close.</summary>
    /// <param name="abortToken">When cancelled, running calls are aborted instead of drained.</param>
    public async Task CloseAsync(CancellationToken abortToken)
    {
        while (_closeActions.TryPop(out Func<CancellationToken, Task>? close))
        {
            try
            {
                await close(abortToken);
            }
            catch (Exception e)
            {
                LogCloseFailed(e);
            }
        }
    }

    private async Task<(IServiceProvider, ListenAddress)> OpenAsync(CancellationToken cancellationToken)
    {
        if (options.Groups.Engine is DotNextEngine)
            LogExperimentalEngine();

        NodeDirectory directory = NodeDirectory.OpenOrCreate(options.DataDirectory, options.Role, options.RaftNodeId);
        _closeActions.Push(_ =>
        {
            directory.Dispose();
            return Task.CompletedTask;
        });
        if (directory.RepairSmallFiles(time.GetUtcNow()) is { } repaired)
            LogRepaired(directory.Root, repaired);
        RevokedKeyStore revokedKeys = new(directory.RevokedKeysPath, time, loggers.CreateLogger<RevokedKeyStore>());
        bool hasPeers = directory.Identity is { State: not NodeState.New, Nodes: var nodes }
            && (nodes.IsEmpty ? options.HasOtherNodes : nodes.Count > 1);
        _closeActions.Push(_ => _joinClient.StopStartupRenewalAsync());
        if (await _joinClient.StartAsync(directory, revokedKeys, hasPeers, cancellationToken) is { } joined)
            options = JoinOptionRules.Apply(options, joined);
        ValidateMembership(directory.Identity);

        NodeCertificates certificates = new(options, revokedKeys, hasPeers, time, loggers.CreateLogger<CertificateStore>());
        _settings.CertificateReloadRequested += certificates.Reload;
        _closeActions.Push(_ =>
        {
            _settings.CertificateReloadRequested -= certificates.Reload;
            return Task.CompletedTask;
        });
        ListenAddress rest = environment.ServesHttp ? await StartRestAsync(certificates, cancellationToken) : options.RestAddress;

        InitialSyncStore initialSync = new(directory);
        GroupHostOptions hostOptions =
            GroupHostFactory.CreateOptions(options, certificates, NewHistoryAsync) with
            {
                Progress = _startupProgress,
                RecordUpstreamCatchUpNeeded = initialSync.MarkGroupsNeedResync,
            };
        Task<IGroupHost> opening = environment.OpenGroups(directory, hostOptions, loggers, time, cancellationToken);
        if (environment.ServesHttp)
            await new WaitingClientPort(options, _portFactory, certificates, DescribeStart, time, loggers).ServeAsync(directory, opening);
        IGroupHost groups = await opening;
        _closeActions.Push(_ => groups.DisposeAsync().AsTask());
        _diskFailure = groups.FatalFailure;
        long[] groupsOnDisk = [.. groups.GroupsOnDisk];
        if (options.Role == NodeRole.Follower && !groupsOnDisk.Contains(CatalogueKeys.CatalogueGroupId))
            initialSync.MarkCatalogueNeedsSync(groupsOnDisk);
        NodeOptions upstream =
            options with { ReplicationLeaderAddress = [.. options.ReplicationLeaderAddress.Union(StoredLeaderAddresses.Read(directory))] };
        bool hasUpstream = upstream.ReplicationLeaderAddress.Length > 0 && !GoRegattaHistoryId.IsGoId(directory.Identity.HistoryId);
        TableCatalogue catalogue = await new CatalogueStartup(
            directory, groups,
            hasUpstream ? calls => GroupHostFactory.WithUpstreamAsync(upstream, certificates, time, environment.OpenChannel, calls) : null,
            _startupProgress, time, loggers.CreateLogger<CatalogueStartup>()).OpenAsync(cancellationToken);
        if (groupsOnDisk.Length > 0 && initialSync.HasLostTargets(catalogue.Epoch))
            initialSync.MarkGroupsNeedResync(groupsOnDisk);

        IHost host = Build(directory, certificates, groups, catalogue, initialSync);
        _closeActions.Push(_ => ((IAsyncDisposable)host).DisposeAsync().AsTask());
        // Construct the services before registering StopAsync, so that there is nothing to stop if a constructor throws.
        host.Services.GetServices<IHostedService>();
        _closeActions.Push(host.StopAsync);
        await host.StartAsync(cancellationToken);
        _restHandlers = environment.ServesHttp ? CreateRestHandlers(host.Services, certificates) : null;
        return (host.Services, rest);

        Task<Guid> NewHistoryAsync(CancellationToken token) =>
            GroupHostFactory.GetNewHistoryIdAsync(options, certificates, _startupProgress, loggers, time, environment.OpenChannel, token);
    }

    private string DescribeStart() => "the node is starting: " + _startupProgress.Status;

    private async Task<ListenAddress> StartRestAsync(NodeCertificates certificates, CancellationToken cancellationToken)
    {
        WebServer rest = RestServer.Build(
            options.RestAddress, _portFactory.CreateTls("rest.address", certificates.HttpPortTls), _allowedHosts, options.RestReadTimeout,
            () => _restHandlers, DescribeStart, MapRoutes, _portFactory.HttpConnections, loggers);
        _closeActions.Push(_ => _portFactory.CloseAsync(rest));
        await _portFactory.StartAsync(rest, "rest.address", cancellationToken);
        return rest.Address;
    }

    private IHost Build(
        NodeDirectory directory, NodeCertificates certificates, IGroupHost groups, TableCatalogue catalogue, InitialSyncStore initialSync)
    {
        HostApplicationBuilder builder = Host.CreateEmptyApplicationBuilder(new HostApplicationBuilderSettings());
        // Start the Prometheus exporter first, so that it records metrics from the first API call on.
        if (environment.ServesHttp)
            builder.Services.AddStartStep<PrometheusExport>(static (_, _) => Task.CompletedTask);
        builder.Services
            // Disable the host's shutdown timeout: each component enforces its own, using the node's TimeProvider.
            .Configure<HostOptions>(static host => host.ShutdownTimeout = Timeout.InfiniteTimeSpan)
            .AddSingleton<IHostLifetime, NoOpLifetime>()
            .AddSingleton<ILoggerFactory>(new QuietLoggerFactory(loggers))
            .AddSingleton(time)
            .AddSingleton(options)
            .AddSingleton<ServerOptions>(options)
            .AddSingleton(_startupProgress)
            .AddSingleton(_portFactory)
            .AddSingleton(directory)
            .AddSingleton(certificates)
            .AddSingleton(catalogue)
            .AddSingleton(initialSync)
            .AddSingleton(_joinClient)
            .AddSingleton(groups)
            .AddSingleton(groups.PeerRpc).AddSingleton(groups.Membership)
            .Add<BackgroundLoopFailure>()
            .Add<FailingLoops>()
            .AddSingleton(_settings)
            .AddSingleton(loggers)
            .AddLoop<NodeCertificates>(static stores => stores.CloseUntrustedLoopAsync)
            .AddNodeMetrics()
            .AddServer(options);
        if (environment.HasFeatures)
            builder.Services.AddFeatures(options, environment);
        builder.Services
            .AddLoop<AccessPolicyCache>(policies => token => certificates.RevokedKeys.RunAsync(policies, token))
            .AddApi(options, catalogue.FollowsGoRegatta(), environment.OpenChannel);
        return builder.Build();
    }

    private void MapRoutes(WebApplication application)
    {
        KvHttpApi.MapRoutes(application, () => _restHandlers?.Kv);
        WebConsoleAssets.MapRoutes(application, () => _restHandlers?.OidcTokenEndpoint() ?? options.Oidc.Issuer, HttpCompression.SendAsync);
    }

    private RestHandlers CreateRestHandlers(IServiceProvider provider, NodeCertificates certificates)
    {
        GrpcPorts ports = provider.Get<GrpcPorts>();
        bool needsClientCert = certificates.ApiSecurity is { NeedsClientCertificate: true };
        GrpcJsonGateway json =
            new(ports.V1, ConnectRpcProtocol.Instance, provider.Get<Authorizer>(), needsClientCert, options.MaxRequestBytes, time);
        provider.Get<V1Services>().AddTo(json);
        StalenessGauge staleness = provider.Get<StalenessGauge>();
        SiteLeadership leadership = provider.Get<SiteLeadership>();
        return new RestHandlers(
            provider.Get<NodeReadiness>(), () => leadership.IsLeaderSite ? "" : staleness.FormatStalest(),
            provider.Get<MetricsEndpoint>().ServeAsync, json,
            provider.Create<KvHttpApi>(ports.V1, needsClientCert, _allowedHosts).CreateHandler(), provider.Get<Authorizer>(),
            () => ports.V1.OidcIssuers?.GetSignInInfo().Browser?.TokenEndpoint);
    }

    // Throws if the options contradict the membership stored in the data directory. raft.initial-members takes effect only at the first
    // start, so a mismatch would otherwise be silently ignored.
    private void ValidateMembership(NodeIdentity identity)
    {
        if (SecurityOptionsValidator.ValidateWithNodes(options, identity.Nodes).FirstOrDefault() is { } problem)
            throw new NodeStartException(problem);
        bool isSingleNode = identity is { State: NodeState.Member, Founders.IsEmpty: true };
        if (isSingleNode != options.HasOtherNodes || identity.State == NodeState.New || !identity.Nodes.IsEmpty)
            return;
        throw new NodeStartException(isSingleNode
            ? $"{options.DataDirectory} belongs to a site of one node, but raft.initial-members names several: "
                + "start it as a single node, and add the others with `regatta node add`"
            : $"{options.DataDirectory} belongs to a site of several nodes: list all of them in raft.initial-members");
    }

    [LoggerMessage(LogLevel.Warning, "Experimental engine in use: raft.engine dotnext is not for production, so use the default, raft")]
    private partial void LogExperimentalEngine();

    [LoggerMessage(LogLevel.Warning, "Damaged files repaired in {Directory}: {Files}")]
    private partial void LogRepaired(string directory, string files);

    [LoggerMessage(LogLevel.Warning, "Closing a component failed while the node stopped")]
    private partial void LogCloseFailed(Exception e);
}
