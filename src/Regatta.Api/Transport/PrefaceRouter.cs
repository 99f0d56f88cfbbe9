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
internal sealed class PrefaceRouter
{
    private ConnectionDelegate? _http1;

    /// <summary>
    /// Adds the HTTP/1.1 endpoint. Call this before adding the real port, because Kestrel starts endpoints in the order they are added.
    /// </summary>
    public PrefaceRouter(KestrelServerOptions kestrel) => kestrel.Listen(new NoSocket(), listen =>
    {
        listen.Protocols = HttpProtocols.Http1;
        listen.Use(next => _http1 = next);
    });

    private static ReadOnlySpan<byte> Preface => "PRI "u8;

    public async Task ServeAsync(ConnectionContext connection, ConnectionDelegate http2, TimeSpan patience, TimeProvider time)
    {
        PipeReader input = connection.Transport.Input;
        ReadResult read;
        try
        {
            using CancellationTokenSource late = new(patience, time);
            using CancellationTokenSource ending = CancellationTokenSource.CreateLinkedTokenSource(
                late.Token, connection.Features.Get<IConnectionLifetimeNotificationFeature>()?.ConnectionClosedRequested ?? default);
            read = await input.ReadAtLeastAsync(Preface.Length, ending.Token);
        }
        catch (Exception e) when (e is OperationCanceledException or IOException)
        {
            return;
        }

        bool isHttp2 = new SequenceReader<byte>(read.Buffer).IsNext(Preface);
        input.AdvanceTo(read.Buffer.Start);
        await (isHttp2 ? http2 : _http1!)(connection);
    }

    /// <summary>
    /// A dummy endpoint that exists only to make Kestrel build an HTTP/1.1 handler. It acts as its own listener, and never accepts a
    /// connection.
    /// </summary>
    internal sealed class NoSocket : EndPoint, IConnectionListener
    {
        private readonly TaskCompletionSource<ConnectionContext?> _unbound = new(TaskCreationOptions.RunContinuationsAsynchronously);

        public EndPoint EndPoint => this;

        public ValueTask<ConnectionContext?> AcceptAsync(CancellationToken cancellationToken = default) => new(_unbound.Task);

        public ValueTask UnbindAsync(CancellationToken cancellationToken = default) => DisposeAsync();

        public ValueTask DisposeAsync()
        {
            _unbound.TrySetResult(null);
            return ValueTask.CompletedTask;
        }
    }
}
