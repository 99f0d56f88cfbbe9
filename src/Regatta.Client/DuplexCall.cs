using Grpc.Core;

namespace Regatta.Client;

/// <summary>
/// Wraps a bidirectional gRPC stream on which the client sends one request at a time and waits for the reply. Not thread-safe.
/// </summary>
/// <param name="failed">
/// Converts a gRPC error to the exception to throw. If the node is at fault, it also switches the client to another endpoint.
/// </param>
internal sealed class DuplexCall<TRequest, TReply>(
    AsyncDuplexStreamingCall<TRequest, TReply> call, Func<RpcException, CancellationToken, Exception> failed) : IDisposable
    where TReply : class
{
    /// <summary>Sends a request and waits for the next message.</summary>
    /// <exception cref="RegattaException">The node refused the request, or cannot be reached.</exception>
    public async Task<TReply> AskAsync(TRequest request, CancellationToken token)
    {
        try
        {
            await call.RequestStream.WriteAsync(request, token);
        }
        catch (Exception e) when (e is RpcException or IOException or HttpRequestException or InvalidOperationException)
        {
            // Ignore the failure to send, because the read below reports the real cause: the call was refused, or the connection closed.
        }

        try
        {
            return await call.ResponseStream.MoveNext(token)
                ? call.ResponseStream.Current
                : throw new RpcException(new Status(StatusCode.Unavailable, "the node has ended the stream too early"));
        }
        catch (RpcException e)
        {
            throw failed(e, token);
        }
    }

    public void Dispose() => call.Dispose();
}
