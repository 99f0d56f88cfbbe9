using Grpc.AspNetCore.Server;
using Grpc.AspNetCore.Server.Model;
using Grpc.Core;

namespace Regatta.Api.Transport;

/// <summary>
/// Registers the methods of one gRPC service with the gRPC library, so that one instance of the service handles all calls instead of a new
/// instance per call.
/// </summary>
/// <param name="bind">Calls the service's generated <c>BindService</c> method with that instance.</param>
internal sealed class EndpointMethods<TService>(Action<ServiceBinderBase> bind, Port port, ShortPath shortPath)
    : IServiceMethodProvider<GrpcEndpoint<TService>>, IGrpcServiceActivator<GrpcEndpoint<TService>>
{
    // The library requires a service object per call. The methods ignore it: they are bound to the node's instance.
    private static readonly GrpcEndpoint<TService> Endpoint = new();

    public void OnServiceMethodDiscovery(ServiceMethodProviderContext<GrpcEndpoint<TService>> context) =>
        bind(new Binder(context, port, shortPath));

    // Avoids a dependency injection scope per call.
    public GrpcActivatorHandle<GrpcEndpoint<TService>> Create(IServiceProvider serviceProvider) =>
        new(Endpoint, created: false, state: null);

    public ValueTask ReleaseAsync(GrpcActivatorHandle<GrpcEndpoint<TService>> service) => ValueTask.CompletedTask;

    /// <summary>Registers each method of the service with the gRPC library, wrapped in a <c>GuardedMethod</c>.</summary>
    private sealed class Binder(ServiceMethodProviderContext<GrpcEndpoint<TService>> context, Port port, ShortPath shortPath)
        : ServiceBinderBase
    {
        public override void AddMethod<TRequest, TResponse>(
            Method<TRequest, TResponse> method, UnaryServerMethod<TRequest, TResponse>? handler)
        {
            GuardedMethod guarded = port.Method(method);
            context.AddUnaryMethod(GuardedMarshaller.Of(method), [], (_, request, call) => guarded.RunAsync(handler!, request, call));
            // A relay needs the library's metadata to pass a call on.
            if (method.Name is "Range" or "Put" && !port.IsForSites)
                shortPath.Add(method, guarded, handler!);
        }

        public override void AddMethod<TRequest, TResponse>(
            Method<TRequest, TResponse> method, ServerStreamingServerMethod<TRequest, TResponse>? handler)
        {
            GuardedMethod guarded = port.Method(method);
            context.AddServerStreamingMethod(
                GuardedMarshaller.Of(method),
                [],
                (_, request, replies, call) =>
                    guarded.RunAsync(() => handler!(request, new GuardedWriter<TResponse>(replies, call), call), call));
        }

        public override void AddMethod<TRequest, TResponse>(
            Method<TRequest, TResponse> method, ClientStreamingServerMethod<TRequest, TResponse>? handler)
        {
            GuardedMethod guarded = port.Method(method);
            context.AddClientStreamingMethod(GuardedMarshaller.Of(method), [], async (_, requests, call) =>
            {
                TResponse? reply = null;
                await guarded.RunAsync(async () => reply = await handler!(new GuardedReader<TRequest>(requests, call), call), call);
                return reply!;
            });
        }

        public override void AddMethod<TRequest, TResponse>(
            Method<TRequest, TResponse> method, DuplexStreamingServerMethod<TRequest, TResponse>? handler)
        {
            GuardedMethod guarded = port.Method(method);
            context.AddDuplexStreamingMethod(
                GuardedMarshaller.Of(method),
                [],
                (_, requests, replies, call) => guarded.RunAsync(
                    () => handler!(new GuardedReader<TRequest>(requests, call), new GuardedWriter<TResponse>(replies, call), call), call));
        }
    }
}
