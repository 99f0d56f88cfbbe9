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
    EtcdServices etcd, EtcdHttpApi etcdHttp, LeaderPresence leaders, GrpcServers servers, NodeCertificates certificates,
    NodeOptions options)
{
    public Task<ListenAddress> StartAsync(EtcdPort table, Port v1, ClientConnections clients, CancellationToken cancellationToken)
    {
        ByteString name = ByteString.CopyFromUtf8(table.Table);
        Port port = v1 with { StatusOf = EtcdErrors.StatusOf, HasEtcdRules = true, Admit = call => leaders.Admit(call, name) };
        return servers.StartAsync(
            "etcd.listen", options.ApiAddress with { Port = table.Number }, certificates.Api, port, AddServices, clients,
            etcdHttp.For(table.Table, port, AddServices), cancellationToken);

        void AddServices(IServicePort services) => etcd.AddTo(services, table.Table);
    }
}
