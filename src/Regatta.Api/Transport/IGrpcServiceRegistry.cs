using Grpc.Core;

namespace Regatta.Api.Transport;

/// <summary>A port on which gRPC service implementations are registered. It serves them either as gRPC or as JSON over HTTP.</summary>
internal interface IGrpcServiceRegistry
{
    void Add(Action<ServiceBinderBase> bind);
}
