using Google.Protobuf.Reflection;
using Grpc.Core;

namespace Regatta.Api.V1;

/// <summary>The gRPC service of a feature. The ports serve those that are registered.</summary>
internal interface IFeatureService
{
    ServiceDescriptor Descriptor { get; }

    /// <summary>Whether follower sites forward its calls, so that the replication port serves it too.</summary>
    bool IsForwarded => false;

    void Bind(ServiceBinderBase binder);

    /// <summary>Binds the methods that have a dry run, with <see cref="DryRunMethods.Bind"/>.</summary>
    void BindDryRuns(ServiceBinderBase binder)
    {
    }
}
