using System.Diagnostics.CodeAnalysis;
using Grpc.Core;
using Microsoft.AspNetCore.Http.Features;

namespace Regatta.Api.Transport;

/// <summary>
/// Wraps the gRPC library's reply stream, and resets it if a write is cancelled while it waits for the client. No status can follow a
/// message that the client does not read, so the client derives one from the code of the reset.
/// </summary>
/// <remarks>The library and Kestrel also reset such a stream, with different codes. So they get the cancellation after us.</remarks>
/// <param name="nodeStopping">Cancelled when the node begins to stop.</param>
[SuppressMessage("Design", "CA1001", Justification = "A source without a timer or a link holds no resources.")]
internal sealed class ResettingStreamWriter<T>(IServerStreamWriter<T> inner, ServerCallContext context, CancellationToken nodeStopping)
    : IServerStreamWriter<T>
{
    // The error codes of HTTP/2 that clients report as INTERNAL and as CANCELLED.
    private const int InternalErrorCode = 2;
    private const int CancelCode = 8;

    private readonly CancellationTokenSource _wasReset = new();

    public WriteOptions? WriteOptions
    {
        get => inner.WriteOptions;
        set => inner.WriteOptions = value;
    }

    public Task WriteAsync(T message) => inner.WriteAsync(message);

    public Task WriteAsync(T message, CancellationToken cancellationToken)
    {
        if (cancellationToken.IsCancellationRequested)
            return Task.FromCanceled(cancellationToken);
        Task write = inner.WriteAsync(message, _wasReset.Token);
        return write.IsCompleted ? write : WaitForClientAsync(write, cancellationToken);
    }

    private async Task WaitForClientAsync(Task write, CancellationToken cancellationToken)
    {
        using (cancellationToken.UnsafeRegister(static writer => ((ResettingStreamWriter<T>)writer!).Reset(), this))
            await write;
        // A write can succeed because the reset has discarded its message.
        _wasReset.Token.ThrowIfCancellationRequested();
    }

    private void Reset()
    {
        // The clients of a node that stops must resume their watches elsewhere. They do that after INTERNAL, but not after CANCELLED.
        int code = nodeStopping.IsCancellationRequested ? InternalErrorCode : CancelCode;
        context.GetHttpContext().Features.Get<IHttpResetFeature>()?.Reset(code);
        _wasReset.Cancel();
    }
}
