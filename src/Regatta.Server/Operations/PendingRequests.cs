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
        // Never disposed, so that Withdraw can race with the end of the request. It has no timer and no registration.
        CancellationTokenSource withdrawn = _open.GetOrAdd(id, static _ => new CancellationTokenSource());
        using CancellationTokenSource source = CancellationTokenSource.CreateLinkedTokenSource(withdrawn.Token, cancellationToken);
        try
        {
            return await work(source.Token);
        }
        finally
        {
            _open.TryRemove(KeyValuePair.Create(id, withdrawn));
        }
    }

    /// <summary>Cancels a request; does nothing if it has ended.</summary>
    public void Withdraw(ByteString id) => _open.GetValueOrDefault(id)?.Cancel();
}
