using System.Buffers;
using System.IO.Pipelines;
using System.Net;
using Microsoft.AspNetCore.Connections;
using Microsoft.AspNetCore.Connections.Features;
using Microsoft.AspNetCore.Server.Kestrel.Core;

namespace Regatta.Api.Transport;

/// <summary>
/// Serves both HTTP/1.1 and HTTP/2 on one plaintext port, by inspecting the first bytes of each connection (RFC 9113, section 3.3).
/// </summary>
/// <remarks>
/// Without TLS, Kestrel supports only one protocol per endpoint. We therefore add a second endpoint for HTTP/1.1, which has no socket.
/// Connections that do not start with the HTTP/2 preface are passed to its handler.
/// </remarks>
internal sealed class HttpVersionRouter
{
    private ConnectionDelegate? _http1Handler;

    /// <summary>
    /// Adds the HTTP/1.1 endpoint. Call this before adding the real port, because Kestrel starts endpoints in the order they are added.
    /// </summary>
    public HttpVersionRouter(KestrelServerOptions kestrel) => kestrel.Listen(new DummyEndpoint(), listen =>
    {
        listen.Protocols = HttpProtocols.Http1;
        listen.Use(next => _http1Handler = next);
    });

    private static ReadOnlySpan<byte> Http2PrefaceStart => "PRI "u8;

    public async Task ServeAsync(ConnectionContext connection, ConnectionDelegate http2, TimeSpan timeout, TimeProvider time)
    {
        PipeReader input = connection.Transport.Input;
        ReadResult read;
        try
        {
            using CancellationTokenSource timeoutSource = new(timeout, time);
            using CancellationTokenSource cancellation = CancellationTokenSource.CreateLinkedTokenSource(
                timeoutSource.Token,
                connection.Features.Get<IConnectionLifetimeNotificationFeature>()?.ConnectionClosedRequested ?? default);
            read = await input.ReadAtLeastAsync(Http2PrefaceStart.Length, cancellation.Token);
        }
        catch (Exception e) when (e is OperationCanceledException or IOException)
        {
            return;
        }

        bool isHttp2 = new SequenceReader<byte>(read.Buffer).IsNext(Http2PrefaceStart);
        input.AdvanceTo(read.Buffer.Start);
        await (isHttp2 ? http2 : _http1Handler!)(connection);
    }

    /// <summary>
    /// A dummy endpoint that exists only to make Kestrel build an HTTP/1.1 handler. It acts as its own listener, and never accepts a
    /// connection.
    /// </summary>
    internal sealed class DummyEndpoint : EndPoint, IConnectionListener
    {
        private readonly TaskCompletionSource<ConnectionContext?> _unbindSignal = new(TaskCreationOptions.RunContinuationsAsynchronously);

        public EndPoint EndPoint => this;

        public ValueTask<ConnectionContext?> AcceptAsync(CancellationToken cancellationToken = default) => new(_unbindSignal.Task);

        public ValueTask UnbindAsync(CancellationToken cancellationToken = default) => DisposeAsync();

        public ValueTask DisposeAsync()
        {
            _unbindSignal.TrySetResult(null);
            return ValueTask.CompletedTask;
        }
    }
}
