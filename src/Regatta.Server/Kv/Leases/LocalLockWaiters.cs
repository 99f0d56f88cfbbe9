using Google.Protobuf;

namespace Regatta.Server.Kv.Leases;

/// <summary>
/// Saves reads when several callers on this node wait for the same lock or election. Only the earliest caller reads the
/// <see cref="LockAndElectionQueue"/>, because the others cannot win before it does. This class never grants a lock. Thread-safe.
/// </summary>
internal sealed class LocalLockWaiters
{
    private static readonly Comparer<LockWaiter> ByCreateRevision =
        Comparer<LockWaiter>.Create(
            static (left, right) => (left.CreateRevision, left.Sequence).CompareTo((right.CreateRevision, right.Sequence)));

    private readonly Lock _gate = new();
    private readonly Dictionary<(ByteString Table, ByteString Name), SortedSet<LockWaiter>> _queues = [];
    private long _lastSequence;

    /// <summary>
    /// Runs <paramref name="wait"/> once all earlier callers on this node have stopped waiting for the same lock or election.
    /// </summary>
    /// <param name="revision">The create revision of the caller's key, which determines its place in the queue.</param>
    public async Task RunInOrderAsync(
        ByteString table, ByteString name, long revision, Func<Task> wait, CancellationToken cancellationToken)
    {
        LockWaiter waiter;
        SortedSet<LockWaiter>? queue;
        lock (_gate)
        {
            if (!_queues.TryGetValue((table, name), out queue))
                _queues[(table, name)] = queue = new(ByCreateRevision);
            queue.Add(waiter = new LockWaiter(revision, ++_lastSequence));
        }

        try
        {
            while (FindPredecessor(queue, waiter) is { } predecessor)
                await predecessor.Done.Task.WaitAsync(cancellationToken);
            await wait();
        }
        finally
        {
            lock (_gate)
            {
                if (queue.Remove(waiter) && queue.Count == 0)
                    _queues.Remove((table, name));
            }

            waiter.Done.SetResult();
        }
    }

    private LockWaiter? FindPredecessor(SortedSet<LockWaiter> queue, LockWaiter waiter)
    {
        lock (_gate)
            return queue.Min == waiter ? null : queue.GetViewBetween(queue.Min, waiter with { Sequence = waiter.Sequence - 1 }).Max;
    }

    /// <param name="Sequence">A sequence number that breaks ties between callers that use the same key.</param>
    private sealed record LockWaiter(long CreateRevision, long Sequence)
    {
        public TaskCompletionSource Done { get; } = new(TaskCreationOptions.RunContinuationsAsynchronously);
    }
}
