using Grpc.Core;

namespace Regatta.Client;

/// <summary>
/// Wraps a bidirectional gRPC stream on which the client sends one request at a time. Not thread-safe.
/// </summary>
/// <param name="handleError">
/// Converts a gRPC error to the exception to throw. If the node is at fault, it also switches the client to another endpoint.
/// </param>
internal sealed class DuplexCall<TRequest, TReply>(
    AsyncDuplexStreamingCall<TRequest, TReply> call, StreamTokenRenewer? renewer, bool isWrite,
    Func<RpcException, bool, CancellationToken, Exception> handleError)
    : IDisposable
    where TReply : class
{
    /// <summary>Whether a failure from now on can leave the outcome of a write unknown.</summary>
    public bool IsWrite { get; set; } = isWrite;

    /// <summary>Sends a request that the node does not answer.</summary>
    /// <exception cref="RegattaException">The node refused an earlier request, or cannot be reached.</exception>
    public async Task SendAsync(TRequest request, CancellationToken token)
    {
        if (await TrySendAsync(request, token).ConfigureAwait(false))
            return;
        // No request may follow a lost one. The stream ends with the cause.
        while (true)
            await ReceiveAsync(token).ConfigureAwait(false);
    }

    /// <summary>Sends a request and waits for the next message.</summary>
    /// <exception cref="RegattaException">The node refused the request, or cannot be reached.</exception>
    public async Task<TReply> SendAndReceiveAsync(TRequest request, CancellationToken token)
    {
        await TrySendAsync(request, token).ConfigureAwait(false);
        return await ReceiveAsync(token).ConfigureAwait(false);
    }

    private async Task<bool> TrySendAsync(TRequest request, CancellationToken token)
    {
        try
        {
            await call.RequestStream.WriteAsync(request, token).ConfigureAwait(false);
            return true;
        }
        catch (Exception e) when (e is RpcException or IOException or HttpRequestException or InvalidOperationException)
        {
            // The next read reports the real cause: the call was refused, or the connection closed.
            return false;
        }
    }

    private async Task<TReply> ReceiveAsync(CancellationToken token)
    {
        try
        {
            if (!await call.ResponseStream.MoveNext(token).ConfigureAwait(false))
                throw new RpcException(new Status(StatusCode.Unavailable, "the node has ended the stream too early"));
            return call.ResponseStream.Current;
        }
        catch (RpcException e)
        {
            throw handleError(e, IsWrite, token);
        }
    }

    public void Dispose()
    {
        renewer?.Dispose();
        call.Dispose();
    }
}
