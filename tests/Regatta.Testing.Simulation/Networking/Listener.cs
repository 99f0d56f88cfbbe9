using System.Security.Cryptography.X509Certificates;
using Grpc.Core;
using Microsoft.AspNetCore.Http.Features;
using Regatta.Api.Transport;
using Regatta.Security;
using Regatta.Server.Options;
using Regatta.Testing.Simulation.Scheduling;

namespace Regatta.Testing.Simulation.Networking;

/// <summary>Takes the place of Kestrel and the gRPC library on one port. The node's own services and guards handle the calls.</summary>
internal sealed class Listener(Sockets sockets, ListenAddress address, TlsPort? tls, ClientConnections connections) : IPortServer
{
    private readonly Dictionary<string, Func<ServerCall, Task>> _methods = [];
    private readonly HashSet<AcceptedConnection> _open = [];

    public ListenAddress Address { get; } = address with { UsesTls = tls is not null };

    public Machine Machine => sockets.Machine;

    public bool Trusts(CertificateStore client) => tls?.TlsSettings is not { } own || (client.Current.Certificate is null
        ? !own.NeedsClientCertificate
        : client.Current.Authorities == own.Certificates.Current.Authorities);

    public Listener With(PortCallPolicy port, Action<IGrpcServiceRegistry> addServices)
    {
        addServices(new Binder(sockets, port, _methods));
        return this;
    }

    public Task StartAsync(CancellationToken cancellationToken)
    {
        if (!sockets.Network.Listeners.TryAdd((Machine.Address, Address.Port), this))
            throw new IOException($"{Address} is in use");
        sockets.Died.Register(() => Unlisten().ForEach(static connection => connection.Abort()));
        return Task.CompletedTask;
    }

    public Task StopAsync(CancellationToken cancellationToken) => Task.WhenAll(Unlisten().Select(one => one.DrainAsync(cancellationToken)));

    public ValueTask DisposeAsync() => ValueTask.CompletedTask;

    public AcceptedConnection Accept(Connection client, X509Certificate2? certificate)
    {
        AcceptedConnection accepted = new(this, client, tls is null ? null : new TlsConnectionFeature { ClientCertificate = certificate });
        _ = connections.ServeAsync(accepted, async _ =>
        {
            _open.Add(accepted);
            await accepted.Closed;
            _open.Remove(accepted);
        });
        return accepted;
    }

    public Task HandleAsync(ServerCall call) => _methods.GetValueOrDefault(call.Method)?.Invoke(call)
        ?? Task.FromException(new RpcException(new Status(StatusCode.Unimplemented, "Method is unimplemented.")));

    private List<AcceptedConnection> Unlisten()
    {
        sockets.Network.Listeners.Remove((Machine.Address, Address.Port));
        return [.. _open];
    }

    private sealed class Binder(Sockets sockets, PortCallPolicy port, Dictionary<string, Func<ServerCall, Task>> methods)
        : ServiceBinderBase, IGrpcServiceRegistry
    {
        public void Add(Action<ServiceBinderBase> bind) => bind(this);

        public override void AddMethod<TIn, TOut>(Method<TIn, TOut> method, UnaryServerMethod<TIn, TOut>? handler) =>
            Add(method, async (guard, call) =>
            {
                TIn request = Only(method, call);
                TOut reply = await guard.RunAsync(handler!, request, call);
                call.Send(reply);
                if (!sockets.Died.IsCancellationRequested)
                    sockets.Network.OnAnswered(new AnsweredCall(call.Caller, sockets.Machine, request, reply));
            });

        public override void AddMethod<TIn, TOut>(Method<TIn, TOut> method, ServerStreamingServerMethod<TIn, TOut>? handler) =>
            Add(method, (guard, call) => guard.RunAsync(() => handler!(Only(method, call), Replies<TOut>(call), call), call));

        public override void AddMethod<TIn, TOut>(Method<TIn, TOut> method, ClientStreamingServerMethod<TIn, TOut>? handler) =>
            Add(method, (guard, call) => guard.RunAsync(async () => call.Send(await handler!(All(method, call), call)), call));

        public override void AddMethod<TIn, TOut>(Method<TIn, TOut> method, DuplexStreamingServerMethod<TIn, TOut>? handler) =>
            Add(method, (guard, call) => guard.RunAsync(() => handler!(All(method, call), Replies<TOut>(call), call), call));

        private static TIn Only<TIn, TOut>(Method<TIn, TOut> method, ServerCall call) => call.Requests.Take(method.RequestMarshaller);

        private static ErrorMappingStreamReader<TIn> All<TIn, TOut>(Method<TIn, TOut> method, ServerCall call) =>
            new(new ServerCall.Reader<TIn>(call, method.RequestMarshaller), call);

        private static MemoryReservingStreamWriter<T> Replies<T>(ServerCall call) => new(new ServerCall.Writer<T>(call), call);

        private void Add(IMethod method, Func<RpcMethodMiddleware, ServerCall, Task> serve)
        {
            RpcMethodMiddleware? guard = null;
            methods.Add(method.FullName, call => serve(guard ??= port.CreateMiddleware(method), call));
        }
    }
}
