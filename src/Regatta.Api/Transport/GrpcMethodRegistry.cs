using Grpc.AspNetCore.Server;
using Grpc.AspNetCore.Server.Model;
using Grpc.Core;

namespace Regatta.Api.Transport;

/// <summary>
/// Registers the methods of a port's services with the gRPC library. One instance of each service handles all calls, whereas the library
/// would by default create an instance per call.
/// </summary>
internal sealed class GrpcMethodRegistry(PortCallPolicy port, UnaryGrpcFastPath fastPath)
    : IGrpcServiceRegistry, IServiceMethodProvider<PlaceholderGrpcService>, IGrpcServiceActivator<PlaceholderGrpcService>
{
    // The gRPC library requires a service object for each call. The handlers ignore this placeholder, because they are already bound to the
    // real services.
    private static readonly PlaceholderGrpcService PlaceholderService = new();

    private readonly List<Action<ServiceBinderBase>> _serviceBindings = [];

    /// <inheritdoc/>
    public void Add(Action<ServiceBinderBase> bind) => _serviceBindings.Add(bind);

    public void OnServiceMethodDiscovery(ServiceMethodProviderContext<PlaceholderGrpcService> context) =>
        _serviceBindings.ForEach(bind => bind(new TypeErasingServiceBinder(new Binder(context, port, fastPath))));

    // Returns the same placeholder object for every call. The default activator would need a dependency injection scope for each call.
    public GrpcActivatorHandle<PlaceholderGrpcService> Create(IServiceProvider serviceProvider) =>
        new(PlaceholderService, created: false, state: null);

    public ValueTask ReleaseAsync(GrpcActivatorHandle<PlaceholderGrpcService> service) => ValueTask.CompletedTask;

    private sealed class Binder(
        ServiceMethodProviderContext<PlaceholderGrpcService> context, PortCallPolicy port, UnaryGrpcFastPath fastPath)
        : ServiceBinderBase
    {
        public override void AddMethod<TRequest, TResponse>(
            Method<TRequest, TResponse> method, UnaryServerMethod<TRequest, TResponse>? handler)
        {
            RpcMethodMiddleware guarded = port.CreateMiddleware(method);
            context.AddUnaryMethod(
                MemoryLimitedMarshaller.Wrap(method), [], (_, request, call) => guarded.RunAsync(handler!, request, call));
            // Range and Put also get a fast path that bypasses the gRPC library. The replication port cannot use it, because relaying a
            // call needs request metadata that only the library provides.
            if (method.Name is "Range" or "Put" && !port.IsReplicationPort)
                fastPath.Add(method, guarded, handler!);
        }

        public override void AddMethod<TRequest, TResponse>(
            Method<TRequest, TResponse> method, ServerStreamingServerMethod<TRequest, TResponse>? handler)
        {
            RpcMethodMiddleware guarded = port.CreateMiddleware(method);
            context.AddServerStreamingMethod(
                MemoryLimitedMarshaller.Wrap(method),
                [],
                (_, request, replies, call) => guarded.RunAsync(() => handler!(request, Wrap(replies, call), call), call));
        }

        public override void AddMethod<TRequest, TResponse>(
            Method<TRequest, TResponse> method, ClientStreamingServerMethod<TRequest, TResponse>? handler)
        {
            RpcMethodMiddleware guarded = port.CreateMiddleware(method);
            context.AddClientStreamingMethod(MemoryLimitedMarshaller.Wrap(method), [], async (_, requests, call) =>
            {
                TResponse? reply = null;
                await guarded.RunAsync(
                    async () => reply = await handler!(new ErrorMappingStreamReader<TRequest>(requests, call), call), call);
                return reply!;
            });
        }

        public override void AddMethod<TRequest, TResponse>(
            Method<TRequest, TResponse> method, DuplexStreamingServerMethod<TRequest, TResponse>? handler)
        {
            RpcMethodMiddleware guarded = port.CreateMiddleware(method);
            context.AddDuplexStreamingMethod(
                MemoryLimitedMarshaller.Wrap(method),
                [],
                (_, requests, replies, call) => guarded.RunAsync(
                    () => handler!(new ErrorMappingStreamReader<TRequest>(requests, call), Wrap(replies, call), call), call));
        }

        private MemoryReservingStreamWriter<T> Wrap<T>(IServerStreamWriter<T> replies, ServerCallContext call) =>
            new(new ResettingStreamWriter<T>(replies, call, port.NodeStopping), call);
    }
}
