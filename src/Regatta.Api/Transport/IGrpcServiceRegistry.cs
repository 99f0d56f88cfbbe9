using Grpc.Core;

namespace Regatta.Api.Transport;

internal interface IGrpcServiceRegistry
{
    void Add(Action<ServiceBinderBase> bind);
}
