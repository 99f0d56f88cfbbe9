using Grpc.Core;

namespace Regatta.Api.Transport;

/// <summary>A port that serves the methods of services, each in its own way.</summary>
internal interface IServicePort
{
    /// <param name="bind">The generated <c>BindService</c> with its implementation.</param>
    void Add<TService>(Action<ServiceBinderBase> bind);
}
