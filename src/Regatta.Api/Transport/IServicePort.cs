using Grpc.Core;

namespace Regatta.Api.Transport;

/// <summary>A port on which gRPC service implementations are registered. It serves them either as gRPC or as JSON over HTTP.</summary>
internal interface IServicePort
{
    /// <summary>Registers a service on this port.</summary>
    /// <param name="bind">A callback that passes the binder and the service instance to the generated <c>BindService</c> method.</param>
    void Add(Action<ServiceBinderBase> bind);
}
