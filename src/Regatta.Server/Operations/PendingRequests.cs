using System.Collections.Concurrent;
using Google.Protobuf;

namespace Regatta.Server.Operations;

/// <summary>Tracks the requests from other nodes that are in progress on this node, so that they can be cancelled. Thread-safe.</summary>
internal sealed class PendingRequests
{
    private readonly ConcurrentDictionary<ByteString, CancellationTokenSource> _open = new();

    /// <summary>Runs a request. It can be cancelled before <paramref name="work"/> waits for the first time.</summary>
    public async Task<T> WorkAsync<T>(ByteString id, Func<CancellationToken, Task<T>> work, CancellationToken cancellationToken)
    {
        using CancellationTokenSource source = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        _open.TryAdd(id, source);
        try
        {
            return await work(source.Token);
        }
        finally
        {
            _open.TryRemove(KeyValuePair.Create(id, source));
        }
    }

    /// <summary>Cancels a request; does nothing if it has ended.</summary>
    public void Withdraw(ByteString id)
    {
        if (!_open.TryGetValue(id, out CancellationTokenSource? source))
            return;
        try
        {
            source.Cancel();
        }
        catch (ObjectDisposedException)
        {
            // The request has just ended.
        }
    }
}
