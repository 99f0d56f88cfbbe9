using System.Collections.Concurrent;
using Google.Protobuf;

namespace Regatta.Server.Peers;

/// <summary>Tracks the requests from other nodes that are in progress on this node, so that they can be cancelled. Thread-safe.</summary>
internal sealed class InFlightPeerRequests
{
    private readonly ConcurrentDictionary<ByteString, CancellationTokenSource> _cancellations = new();

    /// <summary>Registers the request before the work starts, so that it can be cancelled from the outset.</summary>
    public async Task<T> RunAsync<T>(ByteString id, Func<CancellationToken, Task<T>> work, CancellationToken cancellationToken)
    {
        // This token source is never disposed, so that Cancel can safely race with the end of the request. Nothing leaks, because it has no
        // timer and is not linked to another token.
        CancellationTokenSource cancellation = _cancellations.GetOrAdd(id, static _ => new CancellationTokenSource());
        using CancellationTokenSource source = CancellationTokenSource.CreateLinkedTokenSource(cancellation.Token, cancellationToken);
        try
        {
            return await work(source.Token);
        }
        finally
        {
            _cancellations.TryRemove(KeyValuePair.Create(id, cancellation));
        }
    }

    public void Cancel(ByteString id) => _cancellations.GetValueOrDefault(id)?.Cancel();
}
