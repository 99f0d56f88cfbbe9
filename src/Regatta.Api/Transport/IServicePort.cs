using Grpc.Core;

namespace Regatta.Api.Transport;

/// <summary>A port on which gRPC service implementations are registered. It serves them either as gRPC or as JSON over HTTP.</summary>
internal interface IServicePort
{
    /// <param name="bind">Calls a service's generated <c>BindService</c> method with the service's implementation.</param>
    void Add(Action<ServiceBinderBase> bind);
}
