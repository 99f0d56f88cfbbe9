using Grpc.AspNetCore.Server;
using Grpc.AspNetCore.Server.Model;
using Grpc.Core;

namespace Regatta.Api.Transport;

/// <summary>
/// Registers the methods of a port's services with the gRPC library. One instance of each service handles all calls, whereas the library
/// would by default create an instance per call.
/// </summary>
internal sealed class EndpointMethods(Port port, ShortPath shortPath)
    : IServicePort, IServiceMethodProvider<GrpcEndpoint>, IGrpcServiceActivator<GrpcEndpoint>
{
    // The gRPC library requires a service object for each call. The handlers ignore this placeholder, because they are already bound to the
    // real services.
    private static readonly GrpcEndpoint Endpoint = new();

    private readonly List<Action<ServiceBinderBase>> _services = [];

    /// <inheritdoc/>
    public void Add(Action<ServiceBinderBase> bind) => _services.Add(bind);

    public void OnServiceMethodDiscovery(ServiceMethodProviderContext<GrpcEndpoint> context) =>
        _services.ForEach(bind => bind(new UntypedBinder(new Binder(context, port, shortPath))));

    // Returns the same placeholder object for every call. The default activator would need a dependency injection scope for each call.
    public GrpcActivatorHandle<GrpcEndpoint> Create(IServiceProvider serviceProvider) =>
        new(Endpoint, created: false, state: null);

    public ValueTask ReleaseAsync(GrpcActivatorHandle<GrpcEndpoint> service) => ValueTask.CompletedTask;

    /// <summary>Registers each method of the service with the gRPC library, wrapped in a <c>GuardedMethod</c>.</summary>
    private sealed class Binder(ServiceMethodProviderContext<GrpcEndpoint> context, Port port, ShortPath shortPath)
        : ServiceBinderBase
    {
        public override void AddMethod<TRequest, TResponse>(
            Method<TRequest, TResponse> method, UnaryServerMethod<TRequest, TResponse>? handler)
        {
            GuardedMethod guarded = port.Method(method);
            context.AddUnaryMethod(GuardedMarshaller.Of(method), [], (_, request, call) => guarded.RunAsync(handler!, request, call));
            // Range and Put also get a fast path that bypasses the gRPC library. The replication port cannot use it, because relaying a
            // call needs request metadata that only the library provides.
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
