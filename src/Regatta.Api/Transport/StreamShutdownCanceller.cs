using Grpc.Core;
using Microsoft.Extensions.Hosting;
using Regatta.Server;

namespace Regatta.Api.Transport;

/// <summary>Cancels long-running calls, such as watches and replication streams, when the node stops. Thread-safe.</summary>
internal sealed class StreamShutdownCanceller(IHostApplicationLifetime lifetime)
{
    /// <param name="serve">The handler. Its token is cancelled when the client cancels or disconnects, or when the node stops.</param>
    public async Task RunAsync(ServerCallContext context, Func<CancellationToken, Task> serve)
    {
        using CancellationTokenSource cancellation = CancellationTokenSource.CreateLinkedTokenSource(
            context.CancellationToken, lifetime.ApplicationStopping);
        try
        {
            await serve(cancellation.Token);
        }
        catch (OperationCanceledException) when (lifetime.ApplicationStopping.IsCancellationRequested)
        {
            throw ServerError.Stopping.ToException();
        }
    }
}
