using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Regatta.Api.Transport;
using Regatta.Api.V1;
using Regatta.Node.Options;
using Regatta.Node.Startup;
using Regatta.Server.Options;
using Regatta.Server.Sites.Joining;
using Regatta.Server.Sites.Members;

namespace Regatta.Node.Composition;

/// <summary>
/// Runs a node's gRPC ports: the replication port, the client port and the etcd-compatible port. They start after the node's other
/// components, and stop before them.
/// </summary>
internal sealed partial class GrpcPorts(
    Port v1Port, V1Services v1, ReplicationServices replication, SiteAdmission admission, EtcdPorts etcd, GrpcServers servers,
    PortFactory factory, NodeAddresses addresses, NodeCertificates certificates, NodeOptions options, ILogger<GrpcPorts> logger)
    : IHostedService
{
    public ClientConnections Clients { get; } = factory.ForClients();

    /// <summary>The error handling and ID token settings of the native API (regatta.v1). Its gRPC and JSON endpoints share them.</summary>
    public Port V1 => v1Port;

    /// <summary>The bound address of the replication port. Null if that port is disabled or has not started.</summary>
    public ListenAddress? ReplicationAddress { get; private set; }

    public async Task StartAsync(CancellationToken cancellationToken)
    {
        if (options.TablesToken.Length > 0)
            LogTokenScope(options.ApiAddress);
        if (options.ServesFollowers)
        {
            ReplicationAddress = await servers.StartAsync(
                "replication.address", options.ReplicationAddress!, certificates.Replication,
                V1 with { Admit = admission.Admit, Strangers = admission, IsForSites = true }, replication.AddTo, factory.ForSites(),
                http: null, cancellationToken);
            addresses.ForSites = options.ReplicationAdvertiseAddress ?? addresses.UrlOf(ReplicationAddress);
        }

        addresses.AreBound = true;
        addresses.Api = await servers.StartAsync(
            "api.address", options.ApiAddress, certificates.Api, V1, v1.AddTo, Clients, http: null, cancellationToken);
        foreach (EtcdPort table in options.Etcd.Ports)
            addresses.BoundEtcd(table.Table, await etcd.StartAsync(table, V1, Clients, cancellationToken));
    }

    public Task StopAsync(CancellationToken cancellationToken) => servers.StopAsync(cancellationToken);

    [LoggerMessage(
        LogLevel.Warning,
        "tables.token protects the Tables API and Site.Adopt, not data: without access rules everybody who reaches {Api} "
        + "can read and write every table")]
    private partial void LogTokenScope(ListenAddress api);
}
