using System.Collections.Concurrent;
using Regatta.RaftLog.Log;

namespace Regatta.Server.Sites.Feed;

/// <summary>
/// Limits the memory of the subscriptions of all streams, including refused ones whose error is unsent. One site identity gets half of it,
/// so that a stolen site cannot lock out the others. Thread-safe.
/// </summary>
internal sealed class SubscriptionLimit(long maxBytes)
{
    private const int SubscriptionBytes = 1 << 10;

    private readonly ByteBudget _all = new(maxBytes);
    private readonly ConcurrentDictionary<string, ByteBudget> _shares = new();

    /// <param name="identity">Null if sites have no identities.</param>
    /// <exception cref="ServerException">RESOURCE_EXHAUSTED if there is no room for another subscription.</exception>
    public void Take(string? identity)
    {
        if (ShareOf(identity).TryTake(SubscriptionBytes))
        {
            if (_all.TryTake(SubscriptionBytes))
                return;
            ShareOf(identity).Release(SubscriptionBytes);
        }

        throw new ServerException(
            ErrorKind.ResourceExhausted,
            $"the upstream node has memory for {maxBytes / SubscriptionBytes} subscriptions to tables, and half as many for one "
                + "certificate; give it more memory, or add relays");
    }

    public void Release(string? identity)
    {
        _all.Release(SubscriptionBytes);
        ShareOf(identity).Release(SubscriptionBytes);
    }

    private ByteBudget ShareOf(string? identity) => _shares.GetOrAdd(identity ?? "", static (_, bytes) => new(bytes), maxBytes / 2);
}
