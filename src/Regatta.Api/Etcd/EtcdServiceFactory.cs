using Google.Protobuf;
using Google.Protobuf.Reflection;
using Grpc.Health.V1;
using Regatta.Api.Transport;
using Regatta.Protocol.Etcd;
using Regatta.Server.Access;
using Regatta.Server.Catalogue;
using Regatta.Server.Features.Backups;
using Regatta.Server.Kv;
using Regatta.Server.Kv.Leases;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Kv.Watches;
using Regatta.Server.Kv.Writes;
using Regatta.Server.Leadership;
using Regatta.Server.Operations.Admin;
using Regatta.Server.Options;
using Regatta.Server.Peers;
using ReflectionAlpha = Grpc.Reflection.V1Alpha.ServerReflection;

namespace Regatta.Api.Etcd;

internal sealed class EtcdServiceFactory(
    WritePipeline writes, ReadPipeline reads, LeaseOperations leases, LockAndElectionQueue queue, WatchHub watches,
    TableMaintenance maintenance, NodeAdminClient nodes, LocalRaftTerms terms, HealthService health,
    StreamShutdownCanceller streams, RequireLeaderCheck leaders, Authorizer access, WriteGate gate, ServerOptions options,
    TimeProvider time, BackupStreamer? copies = null)
{
    public EtcdKvService CreateKvService(ByteString table) => new(CreateTableIdentity(table), writes, reads, options.Etcd, gate, time);

    public EtcdLeaseService CreateLeaseService(ByteString table) => new(CreateTableIdentity(table), leases, streams);

    public void AddTo(IGrpcServiceRegistry port, string name)
    {
        EtcdTableIdentity table = CreateTableIdentity(ByteString.CopyFromUtf8(name));
        EtcdKvService kv = CreateKvService(table.Name);
        EtcdWatchService watch = new(table, watches, maintenance, leaders, streams);
        port.Add(binder => KV.BindService(binder, kv));
        port.Add(binder => Lease.BindService(binder, CreateLeaseService(table.Name)));
        port.Add(binder => Protocol.Etcd.Lock.BindService(binder, new EtcdLockService(table, queue, kv)));
        port.Add(binder => Election.BindService(binder, new EtcdElectionService(table, queue)));
        port.Add(binder => Protocol.Etcd.Watch.BindService(binder, watch));
        port.Add(binder => Cluster.BindService(binder, new EtcdClusterService(table, maintenance, nodes, access)));
        port.Add(binder => Maintenance.BindService(binder, new EtcdMaintenanceService(table, maintenance, copies)));
        port.Add(binder => Auth.BindService(binder, new EtcdAuthService(table, maintenance, access)));
        port.Add(binder => Health.BindService(binder, health));
        static ServiceDescriptor[] Descriptors() =>
        [
            KV.Descriptor, Lease.Descriptor, Protocol.Etcd.Watch.Descriptor, Protocol.Etcd.Lock.Descriptor, Election.Descriptor,
            Cluster.Descriptor, Maintenance.Descriptor, Auth.Descriptor, Health.Descriptor, ReflectionAlpha.Descriptor,
        ];
        port.Add(binder => ReflectionAlpha.BindService(binder, new LazyGrpcAlphaReflectionService(Descriptors)));
    }

    private EtcdTableIdentity CreateTableIdentity(ByteString name) => new(name, terms, options);
}
