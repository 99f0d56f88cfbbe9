using System.IO.Pipelines;
using System.Net;
using System.Net.Sockets;
using Microsoft.AspNetCore.Connections;
using Microsoft.AspNetCore.Connections.Features;
using Microsoft.AspNetCore.Http.Features;

namespace Regatta.Api.Transport;

/// <summary>
/// Limits the number of sockets that web servers have open. Further connections wait in the kernel's accept queue, where they need no file
/// descriptor. Ports that share the permits get them in turn, so a burst at one port does not block another.
/// </summary>
/// <remarks>
/// The web server accepts connections before it checks its own limits, so a burst could use up all file descriptors. Even a brief shortage
/// does lasting harm: once .NET has failed to load a library, it cannot load it until the process restarts.
/// </remarks>
internal sealed class SocketLimitingTransport(IConnectionListenerFactory inner, SemaphoreSlim permits) : IConnectionListenerFactory
{
    private const int TcpKeepAliveSeconds = 30;

    /// <param name="endpoint">
    /// The address to listen on, or a <see cref="HttpVersionRouter.DummyEndpoint"/>, which is already a listener and is returned unchanged.
    /// </param>
    public async ValueTask<IConnectionListener> BindAsync(EndPoint endpoint, CancellationToken cancellationToken = default)
    {
        if (endpoint is IConnectionListener bound)
            return bound;
        IConnectionListener listener = await inner.BindAsync(endpoint, cancellationToken);
        // A quiet port holds a permit while it waits. Add that one, or many such ports would leave none for a connection beyond the limit.
        // Only that connection displaces a silent one.
        permits.Release();
        return new SocketLimitingListener(listener, permits);
    }

    /// <summary>
    /// Enables TCP keep-alive. HTTP/1.1 has no pings, so an idle watch from a dead host would otherwise hold its socket forever.
    /// </summary>
    private static void EnableKeepAlive(Socket socket)
    {
        try
        {
            socket.SetSocketOption(SocketOptionLevel.Socket, SocketOptionName.KeepAlive, optionValue: true);
            socket.SetSocketOption(SocketOptionLevel.Tcp, SocketOptionName.TcpKeepAliveTime, TcpKeepAliveSeconds);
            socket.SetSocketOption(SocketOptionLevel.Tcp, SocketOptionName.TcpKeepAliveInterval, TcpKeepAliveSeconds);
        }
        catch (Exception e) when (e is SocketException or ObjectDisposedException)
        {
            // The client has already disconnected.
        }
    }

    private sealed class SocketLimitingListener(IConnectionListener inner, SemaphoreSlim permits) : IConnectionListener
    {
        private readonly CancellationTokenSource _unbindCancellation = new();

        public EndPoint EndPoint => inner.EndPoint;

        public async ValueTask<ConnectionContext?> AcceptAsync(CancellationToken cancellationToken = default)
        {
            try
            {
                await permits.WaitAsync(_unbindCancellation.Token);
            }
            catch (OperationCanceledException)
            {
                return null;
            }

            if (await inner.AcceptAsync(cancellationToken) is not { } connection)
            {
                permits.Release();
                return null;
            }

            EnableKeepAlive(connection.Features.GetRequiredFeature<IConnectionSocketFeature>().Socket);
            return new PermitReleasingConnection(connection, permits);
        }

        public async ValueTask UnbindAsync(CancellationToken cancellationToken = default)
        {
            await _unbindCancellation.CancelAsync();
            await inner.UnbindAsync(cancellationToken);
        }

        // Do not dispose the token source. It does not need it, and a late accept still uses it.
        public ValueTask DisposeAsync() => inner.DisposeAsync();
    }

    private sealed class PermitReleasingConnection(ConnectionContext inner, SemaphoreSlim slots) : ConnectionContext
    {
        private int _isDisposed;

        public override string ConnectionId
        {
            get => inner.ConnectionId;
            set => inner.ConnectionId = value;
        }

        public override IFeatureCollection Features => inner.Features;

        public override IDictionary<object, object?> Items
        {
            get => inner.Items;
            set => inner.Items = value;
        }

        public override IDuplexPipe Transport
        {
            get => inner.Transport;
            set => inner.Transport = value;
        }

        public override CancellationToken ConnectionClosed
        {
            get => inner.ConnectionClosed;
            set => inner.ConnectionClosed = value;
        }

        public override EndPoint? LocalEndPoint
        {
            get => inner.LocalEndPoint;
            set => inner.LocalEndPoint = value;
        }

        public override EndPoint? RemoteEndPoint
        {
            get => inner.RemoteEndPoint;
            set => inner.RemoteEndPoint = value;
        }

        public override void Abort() => inner.Abort();

        public override void Abort(ConnectionAbortedException abortReason) => inner.Abort(abortReason);

        public override async ValueTask DisposeAsync()
        {
            await base.DisposeAsync();
            try
            {
                await inner.DisposeAsync();
            }
            finally
            {
                if (Interlocked.Exchange(ref _isDisposed, 1) == 0)
                    slots.Release();
            }
        }
    }
}
