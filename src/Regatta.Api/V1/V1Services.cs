using Google.Protobuf.Reflection;
using Grpc.Health.V1;
using Regatta.Api.Transport;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Options;
using Reflection = Grpc.Reflection.V1.ServerReflection;
using ReflectionAlpha = Grpc.Reflection.V1Alpha.ServerReflection;

namespace Regatta.Api.V1;

internal sealed class V1Services(
    KvService kv, ClusterService cluster, SiteService site, AccessService access, LeaseService leases, HistoryService history,
    ImportService import, TablesService tables, HealthService health, IEnumerable<IFeatureService> features, ServerOptions options)
{
    /// <summary>Keep this list in sync with <c>GetServiceDescriptors</c>, which gRPC reflection reports.</summary>
    public void AddTo(IGrpcServiceRegistry port)
    {
        port.Add(binder => KV.BindService(binder, kv));
        port.Add(binder => Cluster.BindService(binder, cluster));
        port.Add(binder => Site.BindService(binder, site));
        port.Add(binder => Access.BindService(binder, access));
        port.Add(binder => Leases.BindService(binder, leases));
        port.Add(binder => History.BindService(binder, history));
        port.Add(binder => Import.BindService(binder, import));
        port.Add(binder => Health.BindService(binder, health));
        foreach (IFeatureService feature in features)
            port.Add(feature.Bind);
        if (options.TablesEnabled)
            port.Add(binder => Protocol.V1.Tables.BindService(binder, tables));

        // Serve both versions of gRPC reflection, because some tools use v1 and others use v1alpha.
        port.Add(binder => Reflection.BindService(binder, new LazyGrpcReflectionService(GetServiceDescriptors)));
        port.Add(binder => ReflectionAlpha.BindService(binder, new LazyGrpcAlphaReflectionService(GetServiceDescriptors)));
    }

    private ServiceDescriptor[] GetServiceDescriptors() =>
    [
        KV.Descriptor, Cluster.Descriptor, Site.Descriptor, Access.Descriptor, Leases.Descriptor, History.Descriptor, Import.Descriptor,
        .. features.Select(static feature => feature.Descriptor), Health.Descriptor,
        .. options.TablesEnabled ? new[] { Protocol.V1.Tables.Descriptor } : [], Reflection.Descriptor, ReflectionAlpha.Descriptor,
    ];
}
