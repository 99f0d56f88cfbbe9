using Grpc.Core;
using Regatta.Protocol.V1;

namespace Regatta.Client;

/// <summary>Sends a progress request on one watch stream for each signal, until it is disposed. Disposing can cancel the stream.</summary>
internal sealed class WatchRequestWriter : IAsyncDisposable
{
    private readonly CancellationTokenSource _stopping = new();
    private readonly Task _running;

    /// <param name="stream">The request that creates the watch must have been sent. A node handles requests in order.</param>
    public WatchRequestWriter(IClientStreamWriter<WatchRequest> stream, long watchId, AsyncSignal progressRequests)
    {
        // The first answer shows that the watch works. It also pins the table, so that the watch cannot resume in another of that name.
        progressRequests.Set();
        _running = RunAsync(stream, watchId, progressRequests, _stopping.Token);
    }

    /// <summary>Sends a request. If that fails, the stream's next read reports the real cause, such as a refusal.</summary>
    public static async Task WriteAsync(IClientStreamWriter<WatchRequest> stream, WatchRequest request, CancellationToken token)
    {
        try
        {
            await stream.WriteAsync(request, token).ConfigureAwait(false);
        }
        catch (Exception e) when (e is RpcException or IOException or HttpRequestException or InvalidOperationException)
        {
            // gRPC does not always wrap these errors in an RpcException.
        }
    }

    public async ValueTask DisposeAsync()
    {
        await _stopping.CancelAsync().ConfigureAwait(false);
        await _running.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        _stopping.Dispose();
    }

    private static async Task RunAsync(IClientStreamWriter<WatchRequest> stream, long watchId, AsyncSignal signal, CancellationToken token)
    {
        while (true)
        {
            await signal.WaitAsync(token).ConfigureAwait(false);
            await WriteAsync(stream, new WatchRequest { Progress = watchId }, token).ConfigureAwait(false);
        }
    }
}
