using Regatta.Server.Events;

namespace Regatta.Server.Kv.Watches;

/// <summary>Holds one value for all subscriptions that match the same events, and finds the values for an event. Not thread-safe.</summary>
internal sealed class SubscriptionIndex<T>
    where T : class
{
    // One tree for each combination of ignored kinds.
    private readonly IntervalTree<T>[] _trees = [new(), new(), new(), new()];

    public bool IsEmpty => Array.TrueForAll(_trees, static tree => tree.IsEmpty);

    public IEnumerable<T> Values => _trees.SelectMany(static tree => tree.Values);

    public T? Find(in WatchSubscription subscription) => Ignoring(subscription.IgnoredKinds).Find(subscription.Range);

    public void FindMatching(in WatchEvent change, List<T> results)
    {
        WatchEventKinds otherKind = change.IsDelete ? WatchEventKinds.Put : WatchEventKinds.Delete;
        Ignoring(WatchEventKinds.None).FindContaining(change.Key.Span, results);
        Ignoring(otherKind).FindContaining(change.Key.Span, results);
    }

    /// <param name="subscription">It must not have a value yet.</param>
    public void Add(in WatchSubscription subscription, T value) => Ignoring(subscription.IgnoredKinds).Add(subscription.Range, value);

    public void Remove(in WatchSubscription subscription) => Ignoring(subscription.IgnoredKinds).Remove(subscription.Range);

    public void Clear() => Array.ForEach(_trees, static tree => tree.Clear());

    private IntervalTree<T> Ignoring(WatchEventKinds kinds) => _trees[(int)kinds];
}
