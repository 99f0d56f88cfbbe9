using Google.Protobuf;
using Regatta.Api.Etcd;
using Regatta.Api.Http;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Node.Options;
using Regatta.Node.Startup;
using Regatta.Server.Kv;
using Regatta.Server.Options;

namespace Regatta.Node.Composition;

/// <summary>Starts the etcd-compatible ports, each of which serves one table.</summary>
internal sealed class EtcdPorts(
    EtcdServiceFactory etcd, EtcdHttpApi etcdHttp, RequireLeaderCheck leaders, GrpcServers servers, NodeCertificates certificates,
    NodeOptions options)
{
    public Task<ListenAddress> StartAsync(EtcdPort table, PortCallPolicy v1, ClientConnections clients, CancellationToken cancellationToken)
    {
        ByteString name = ByteString.CopyFromUtf8(table.Table);
        PortCallPolicy port = v1 with
        {
            ErrorToStatus = EtcdErrors.StatusOf,
            UsesEtcdSemantics = true,
            AdmissionCheck = call => leaders.ThrowIfNoLeader(call, name),
        };
        return servers.StartAsync(
            "etcd.listen", options.ApiAddress with { Port = table.Number }, certificates.ApiSecurity, port, AddServices, clients,
            etcdHttp.CreateHandler(table.Table, port, AddServices), cancellationToken);

        void AddServices(IGrpcServiceRegistry services) => etcd.AddTo(services, table.Table);
    }
}
