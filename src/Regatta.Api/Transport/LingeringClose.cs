using System.IO.Pipelines;
using Microsoft.AspNetCore.Connections;
using Microsoft.AspNetCore.Connections.Features;

namespace Regatta.Api.Transport;

/// <summary>
/// Delays closing an HTTP/2 connection, so that the client receives the GOAWAY frame and can close first. GOAWAY tells the client which
/// calls are safe to retry. If the server closed the socket immediately, a request in flight would cause a TCP reset, and the frame could
/// be lost.
/// </summary>
/// <remarks>RFC 9113, section 6.8; RFC 9112, section 9.6.</remarks>
internal sealed class LingeringClose(IDuplexPipe socket) : PipeReader, IDuplexPipe
{
    public PipeReader Input => this;

    public PipeWriter Output => socket.Output;

    /// <summary>
    /// Serves a connection. If the node requested the close, then waits up to <see cref="ClientConnection.GracefulCloseTimeout"/> for the
    /// client to close its end.
    /// </summary>
    public static async Task ServeAsync(ConnectionContext context, ConnectionDelegate next, TimeProvider time)
    {
        IDuplexPipe socket = context.Transport;
        context.Transport = new LingeringClose(socket);
        try
        {
            await next(context);
        }
        finally
        {
            context.Transport = socket;
        }

        // Wait for the client only if this node requested the close. If we also waited after protocol errors, a client could tie up sockets
        // by causing such errors.
        if (context.Features.Get<IConnectionLifetimeNotificationFeature>()?.ConnectionClosedRequested.IsCancellationRequested != true)
            return;
        using CancellationTokenSource cancellation = new();
        Task drainTask = DrainAsync();
        await Task.Delay(ClientConnection.GracefulCloseTimeout, time, context.ConnectionClosed)
            .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        await cancellation.CancelAsync();
        await drainTask.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);

        // The client's close is noticed only after all bytes before it have been read.
        async Task DrainAsync() => await socket.Input.CopyToAsync(Stream.Null, cancellation.Token);
    }

    public override ValueTask<ReadResult> ReadAsync(CancellationToken cancellationToken = default) =>
        socket.Input.ReadAsync(cancellationToken);

    public override bool TryRead(out ReadResult result) => socket.Input.TryRead(out result);

    public override void AdvanceTo(SequencePosition consumed) => socket.Input.AdvanceTo(consumed);

    public override void AdvanceTo(SequencePosition consumed, SequencePosition examined) => socket.Input.AdvanceTo(consumed, examined);

    public override void CancelPendingRead() => socket.Input.CancelPendingRead();

    public override void Complete(Exception? exception = null)
    {
        // Deliberately empty. If the socket's reader were completed now, the next incoming bytes would end the connection. The socket
        // completes the reader itself when it closes.
    }
}
