using Google.Protobuf;
using Microsoft.AspNetCore.Http;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Regatta.Api.Etcd;
using Regatta.Api.Http;
using Regatta.Api.Messages;
using Regatta.Api.RemoteSites;
using Regatta.Api.Replication;
using Regatta.Api.Transport;
using Regatta.Api.V1;
using Regatta.Core;
using Regatta.Node.Options;
using Regatta.Node.Startup;
using Regatta.Protocol.Replication;
using Regatta.Server.Access;
using Regatta.Server.Access.Oidc;
using Regatta.Server.Kv;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Options;
using Regatta.Server.Sites.Feed;
using Regatta.Server.Sites.Joining;
using Regatta.Server.Sites.Members;
using Regatta.Server.Sites.Relays;

namespace Regatta.Node.Composition;

/// <summary>
/// Runs a node's gRPC ports: the replication port, the client port and the etcd-compatible port. They start after the node's other
/// components, and stop before them.
/// </summary>
internal sealed partial class GrpcPorts(
    V1Services v1, EtcdServices etcd, KvService kv, EtcdForwardedService forwarded, LogService log, SnapshotService snapshots,
    MetadataService metadata, LocalReads reads, TableFeeds feeds, NodeAddresses addresses, CallGuard guard, PortFactory factory,
    EtcdHttpApi etcdHttp, LeaderPresence leaders, SiteAdmission admission, NodeCertificates certificates, NodeOptions options,
    RelayedCalls relayed, LeaderSiteCalls leaderSite, InvitationsService invitations, TimeProvider time, ReleaseService releases,
    TablesService tables, Authorizer access, ReplyReservations replies, ILoggerFactory loggers, Issuers? idTokens = null) : IHostedService
{
    // How long running calls get to finish at shutdown. Chosen so that the shutdown, including closing the ports, takes under ten seconds.
    private static readonly TimeSpan DrainTime = TimeSpan.FromSeconds(6);

    private readonly List<IPortServer> _servers = [];
    private readonly ILogger _logger = loggers.CreateLogger<GrpcPorts>();

    public ClientConnections Clients { get; } = factory.ForClients();

    /// <summary>The error handling and ID token settings of the native API (regatta.v1). Its gRPC and JSON endpoints share them.</summary>
    public Port V1 { get; } = new(guard, V1Errors.StatusOf) { IdTokens = idTokens, Strangers = new ClientStrangers(access) };

    /// <summary>The bound address of the replication port. Null if that port is disabled or has not started.</summary>
    public ListenAddress? ReplicationAddress { get; private set; }

    public async Task StartAsync(CancellationToken cancellationToken)
    {
        if (options.TablesToken.Length > 0)
            LogTokenScope(options.ApiAddress);
        if (options.ServesFollowers)
        {
            ReplicationAddress = await StartAsync(
                "replication.address", options.ReplicationAddress!, certificates.Replication,
                V1 with { Admit = admission.Admit, Strangers = admission, IsForSites = true }, AddSiteServices, factory.ForSites(),
                http: null, cancellationToken);
            addresses.ForSites = options.ReplicationAdvertiseAddress ?? addresses.UrlOf(ReplicationAddress);
        }

        addresses.AreBound = true;
        addresses.Api = await StartAsync(
            "api.address", options.ApiAddress, certificates.Api, V1, v1.AddTo, Clients, http: null, cancellationToken);
        foreach (EtcdPort table in options.Etcd.Ports)
            addresses.BoundEtcd(table.Table, await StartEtcdAsync(table, cancellationToken));
    }

    /// <summary>Stops accepting calls, and waits for running calls to finish. If the token is cancelled, they are aborted.</summary>
    public async Task StopAsync(CancellationToken cancellationToken)
    {
        try
        {
            using TimeLimit drained = new(DrainTime, time, cancellationToken);
            await Task.WhenAll(_servers.Select(server => server.StopAsync(drained.Token)));
            // Wait for streaming range reads and snapshot transfers to end, even if they were aborted. Until then they keep table files
            // open.
            using CancellationTokenSource ended = new(PortFactory.CloseTime, time);
            await Task.WhenAll(reads.Iterations.IdleAsync(ended.Token), feeds.Snapshots.IdleAsync(ended.Token));
        }
        finally
        {
            await Task.WhenAll(_servers.Select(factory.CloseAsync));
        }
    }

    private void AddSiteServices(IServicePort plain)
    {
        RelayingPort port = new(plain, relayed, leaderSite, replies);
        port.Add(binder => Log.BindService(binder, log));
        port.Add(binder => Snapshot.BindService(binder, snapshots));
        port.Add(binder => Metadata.BindService(binder, metadata));
        port.Add(binder => Invitations.BindService(binder, invitations));
        port.Add(binder => Protocol.V1.KV.BindService(binder, kv));
        port.Add(binder => Protocol.V1.Tables.BindService(binder, tables));
        port.Add(binder => Protocol.V1Ext.Etcd.BindService(binder, forwarded));
        port.Add(binder => Protocol.V1Ext.Releases.BindService(binder, releases));
    }

    private Task<ListenAddress> StartEtcdAsync(EtcdPort table, CancellationToken cancellationToken)
    {
        ByteString name = ByteString.CopyFromUtf8(table.Table);
        Port port = V1 with { StatusOf = EtcdErrors.StatusOf, HasEtcdRules = true, Admit = call => leaders.Admit(call, name) };
        return StartAsync(
            "etcd.listen", options.ApiAddress with { Port = table.Number }, certificates.Api, port, AddServices, Clients,
            etcdHttp.For(table.Table, port, AddServices), cancellationToken);

        void AddServices(IServicePort services) => etcd.AddTo(services, table.Table);
    }

    private async Task<ListenAddress> StartAsync(
        string option, ListenAddress address, PortSecurity? security, Port port, Action<IServicePort> addServices,
        ClientConnections connections, RequestDelegate? http, CancellationToken cancellationToken)
    {
        IPortServer server = factory.Grpc(option, address, factory.Tls(option, security), port, addServices, connections, loggers, http);
        _servers.Add(server);
        await factory.StartAsync(server, option, cancellationToken);
        return server.Address;
    }

    [LoggerMessage(
        LogLevel.Warning,
        "tables.token protects the Tables API and Site.Adopt, not data: without access rules everybody who reaches {Api} "
        + "can read and write every table")]
    private partial void LogTokenScope(ListenAddress api);
}
