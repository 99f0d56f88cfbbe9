using Grpc.Core;
using Grpc.Core.Interceptors;
using Regatta.Protocol.Channels;

namespace Regatta.Testing.Simulation.Networking;

/// <summary>Takes the place of gRPC's channel: connects on demand, and again after the connection has ended.</summary>
internal sealed class SimulatedChannel(
    Sockets sockets, Uri address, ChannelSettings settings, SocketReadCounter activity, params Interceptor[] interceptors)
    : ChannelBase(address.Authority), IDisposable
{
    private Connection? _connection;
    private bool _isDisposed;

    public override CallInvoker CreateCallInvoker()
    {
        ObjectDisposedException.ThrowIf(_isDisposed, this);
        return new Invoker(this).Intercept(interceptors);
    }

    public void Dispose()
    {
        _isDisposed = true;
        _connection?.Reset();
    }

    private ClientCall<TRequest, TReply> Start<TRequest, TReply>(Method<TRequest, TReply> method, CallOptions options, TRequest? request)
        where TRequest : class
    {
        ObjectDisposedException.ThrowIf(_isDisposed, this);
        if (_connection is not { TakesCalls: true })
        {
            Connection opened = _connection = new Connection(sockets.Network, sockets.Machine, address, settings, activity);
            sockets.Died.Register(() => opened.Scheduler.After(TimeSpan.Zero, opened.Reset));
        }
        return new ClientCall<TRequest, TReply>(_connection, method, options, request, sockets.Died);
    }

    private sealed class Invoker(SimulatedChannel channel) : CallInvoker
    {
        public override TReply BlockingUnaryCall<TRequest, TReply>(
            Method<TRequest, TReply> method, string? host, CallOptions options, TRequest request) =>
            throw new NotSupportedException("a blocking call would stop the simulation's only thread");

        public override AsyncUnaryCall<TReply> AsyncUnaryCall<TRequest, TReply>(
            Method<TRequest, TReply> method, string? host, CallOptions options, TRequest request)
        {
            var call = channel.Start(method, options, request);
            return new(call.SingleAsync(), call.Headers.Task, call.GetStatus, call.GetTrailers, call.Cancel);
        }

        public override AsyncServerStreamingCall<TReply> AsyncServerStreamingCall<TRequest, TReply>(
            Method<TRequest, TReply> method, string? host, CallOptions options, TRequest request)
        {
            var call = channel.Start(method, options, request);
            return new(call, call.Headers.Task, call.GetStatus, call.GetTrailers, call.Cancel);
        }

        public override AsyncClientStreamingCall<TRequest, TReply> AsyncClientStreamingCall<TRequest, TReply>(
            Method<TRequest, TReply> method, string? host, CallOptions options)
        {
            var call = channel.Start(method, options, request: null);
            return new(call, call.SingleAsync(), call.Headers.Task, call.GetStatus, call.GetTrailers, call.Cancel);
        }

        public override AsyncDuplexStreamingCall<TRequest, TReply> AsyncDuplexStreamingCall<TRequest, TReply>(
            Method<TRequest, TReply> method, string? host, CallOptions options)
        {
            var call = channel.Start(method, options, request: null);
            return new(call, call, call.Headers.Task, call.GetStatus, call.GetTrailers, call.Cancel);
        }
    }
}
