using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Regatta.Api.Transport;
using Regatta.Api.V1;
using Regatta.Node.Options;
using Regatta.Node.Startup;
using Regatta.Server.Membership.Joining;
using Regatta.Server.Options;
using Regatta.Server.Peers;

namespace Regatta.Node.Composition;

/// <summary>The ports start after the node's other components, and stop before them.</summary>
internal sealed partial class GrpcPorts(
    PortCallPolicy v1Port, V1Services v1, ReplicationServices replication, ReplicationPortAdmission admission, EtcdPorts etcd,
    GrpcServers servers, PortFactory factory, NodeAddresses addresses, NodeCertificates certificates, NodeOptions options,
    DryRunMethods dryRuns, ILogger<GrpcPorts> logger)
    : IHostedService
{
    public ClientConnections ClientPortConnections => factory.ClientConnections;

    /// <summary>The error handling and ID token settings of the native API (regatta.v1). Its gRPC and JSON endpoints share them.</summary>
    public PortCallPolicy V1 => v1Port;

    /// <summary>The bound address of the replication port. Null if that port is disabled or has not started.</summary>
    public ListenAddress? ReplicationAddress { get; private set; }

    public async Task StartAsync(CancellationToken cancellationToken)
    {
        if (options.TablesToken.Length > 0)
            LogTokenScope(options.ApiAddress);
        if (options.ServesFollowers)
        {
            ReplicationAddress = await servers.StartAsync(
                "replication.address", options.ReplicationAddress!, certificates.ReplicationSecurity,
                V1 with { AdmissionCheck = admission.Admit, AuthenticationCheck = admission, IsReplicationPort = true }, replication.AddTo,
                factory.ReplicationConnections, http: null, cancellationToken);
            addresses.ReplicationUrl = options.ReplicationAdvertiseAddress ?? addresses.UrlOf(ReplicationAddress);
        }

        addresses.PeersUseTls = certificates.PeerCertificates is not null;
        addresses.ArePortsBound = true;
        addresses.ApiAddress = await servers.StartAsync(
            "api.address", options.ApiAddress, certificates.ApiSecurity, V1, AddClientServices, ClientPortConnections, http: null,
            cancellationToken);
        foreach (EtcdPort etcdPort in options.Etcd.Ports)
            addresses.SetEtcdPort(etcdPort.Table, await etcd.StartAsync(etcdPort, V1, ClientPortConnections, cancellationToken));
    }

    public Task StopAsync(CancellationToken cancellationToken) => servers.StopAsync(cancellationToken);

    private void AddClientServices(IGrpcServiceRegistry port)
    {
        v1.AddTo(port);
        port.Add(dryRuns.BindAll);
    }

    [LoggerMessage(
        LogLevel.Warning,
        "tables.token protects the Tables API and Site.Adopt, not data: without access rules everybody who reaches {Api} "
        + "can read and write every table")]
    private partial void LogTokenScope(ListenAddress api);
}
