using System.Collections.Concurrent;
using Regatta.Security.Connections;

namespace Regatta.Server.Replication.Feed;

/// <summary>
/// Limits the memory of the subscriptions of all streams, including refused ones whose error is unsent. One site identity gets half of it,
/// so that a stolen site cannot lock out the others. Thread-safe.
/// </summary>
internal sealed class SubscriptionMemoryLimit(long maxBytes)
{
    private const int BytesPerSubscription = 1 << 10;

    private readonly ByteBudget _totalBudget = new(maxBytes);
    private readonly ConcurrentDictionary<string, ByteBudget> _budgetsBySite = new();

    /// <param name="identity">Null if sites have no identities.</param>
    /// <exception cref="ServerException">RESOURCE_EXHAUSTED if there is no room for another subscription.</exception>
    public void Acquire(string? identity)
    {
        if (GetSiteBudget(identity).TryReserve(BytesPerSubscription))
        {
            if (_totalBudget.TryReserve(BytesPerSubscription))
                return;
            GetSiteBudget(identity).Release(BytesPerSubscription);
        }

        throw new ServerException(
            ErrorKind.ResourceExhausted,
            $"the upstream node has memory for {maxBytes / BytesPerSubscription} subscriptions to tables, and half as many for one "
                + "certificate; give it more memory, or add relays");
    }

    public void Release(string? identity)
    {
        _totalBudget.Release(BytesPerSubscription);
        GetSiteBudget(identity).Release(BytesPerSubscription);
    }

    private ByteBudget GetSiteBudget(string? identity) =>
        _budgetsBySite.GetOrAdd(identity ?? "", static (_, bytes) => new(bytes), maxBytes / 2);
}
