using Google.Protobuf;

namespace Regatta.Server.Kv.Leases;

/// <summary>
/// Saves reads when several callers on this node wait for the same lock or election. Only the earliest caller reads the
/// <see cref="WaitQueue"/>, because the others cannot win before it does. This class never grants a lock. Thread-safe.
/// </summary>
internal sealed class LocalWaiters
{
    private static readonly Comparer<Waiter> ByArrival =
        Comparer<Waiter>.Create(static (one, other) => (one.Revision, one.Number).CompareTo((other.Revision, other.Number)));

    private readonly Lock _gate = new();
    private readonly Dictionary<(ByteString Table, ByteString Name), SortedSet<Waiter>> _queues = [];
    private long _count;

    /// <summary>
    /// Runs <paramref name="wait"/> once all earlier callers on this node have stopped waiting for the same lock or election.
    /// </summary>
    /// <param name="revision">The create revision of the caller's key, which determines its place in the queue.</param>
    public async Task InTurnAsync(ByteString table, ByteString name, long revision, Func<Task> wait, CancellationToken cancellationToken)
    {
        Waiter own;
        SortedSet<Waiter>? queue;
        lock (_gate)
        {
            if (!_queues.TryGetValue((table, name), out queue))
                _queues[(table, name)] = queue = new(ByArrival);
            queue.Add(own = new Waiter(revision, ++_count));
        }

        try
        {
            while (Before(queue, own) is { } before)
                await before.Done.Task.WaitAsync(cancellationToken);
            await wait();
        }
        finally
        {
            lock (_gate)
            {
                if (queue.Remove(own) && queue.Count == 0)
                    _queues.Remove((table, name));
            }

            own.Done.SetResult();
        }
    }

    private Waiter? Before(SortedSet<Waiter> queue, Waiter own)
    {
        lock (_gate)
            return queue.Min == own ? null : queue.GetViewBetween(queue.Min, own with { Number = own.Number - 1 }).Max;
    }

    /// <summary>A caller that waits for a lock or election. Waiters are ordered by the create revision of their keys.</summary>
    /// <param name="Number">A sequence number that breaks ties between callers that use the same key.</param>
    private sealed record Waiter(long Revision, long Number)
    {
        public TaskCompletionSource Done { get; } = new(TaskCreationOptions.RunContinuationsAsynchronously);
    }
}
