using Google.Protobuf;

namespace Regatta.Server.Kv.Leases;

/// <summary>
/// Saves reads when several callers on this node wait for the same lock or election. Only the earliest caller follows the queue, because
/// the others cannot win before it does. It then passes its <see cref="LockQueueView"/> on. This class never grants a lock. Thread-safe.
/// </summary>
internal sealed class LocalLockWaiters
{
    private static readonly Comparer<Waiter> ByCreateRevision = Comparer<Waiter>.Create(
        static (left, right) => (left.Entry.CreateRevision, left.Sequence).CompareTo((right.Entry.CreateRevision, right.Sequence)));

    private readonly Lock _gate = new();
    private readonly Dictionary<(ByteString Table, ByteString Name), LocalQueue> _queues = [];
    private long _lastSequence;

    /// <summary>Adds a caller. Dispose the result when the caller stops waiting.</summary>
    public Waiter Join(ByteString table, ByteString name, LockQueueEntry entry)
    {
        lock (_gate)
        {
            if (!_queues.TryGetValue((table, name), out LocalQueue? queue))
                _queues[(table, name)] = queue = new LocalQueue(table, name);
            Waiter waiter = new(this, queue, entry, ++_lastSequence);
            queue.Waiters.Add(waiter);
            return waiter;
        }
    }

    /// <param name="sequence">Breaks ties between callers that use the same key.</param>
    public sealed class Waiter(LocalLockWaiters owner, LocalQueue queue, LockQueueEntry entry, long sequence) : IDisposable
    {
        private readonly TaskCompletionSource _done = new(TaskCreationOptions.RunContinuationsAsynchronously);

        public LockQueueEntry Entry => entry;

        public long Sequence => sequence;

        /// <summary>The view that only this caller uses, or null. The next caller gets it.</summary>
        public LockQueueView? View { get; set; }

        /// <summary>Returns the caller on this node that is directly before this one, or null.</summary>
        public Waiter? FindPredecessor()
        {
            lock (owner._gate)
            {
                Waiter first = queue.Waiters.Min!;
                return first == this ? null : queue.Waiters.GetViewBetween(first, this).Reverse().ElementAt(1);
            }
        }

        /// <summary>Waits until all earlier callers on this node have stopped waiting, and takes the view that they have left.</summary>
        public async Task WaitForTurnAsync(CancellationToken cancellationToken)
        {
            while (FindPredecessor() is { } predecessor)
                await predecessor._done.Task.WaitAsync(cancellationToken);
            lock (owner._gate)
                (View, queue.IdleView) = (queue.IdleView, null);
        }

        public void Dispose()
        {
            lock (owner._gate)
            {
                queue.IdleView = View ?? queue.IdleView;
                if (queue.Waiters.Remove(this) && queue.Waiters.Count == 0)
                    owner._queues.Remove(queue.Key);
            }

            _done.SetResult();
        }
    }

    internal sealed class LocalQueue(ByteString table, ByteString name)
    {
        public (ByteString Table, ByteString Name) Key => (table, name);

        public SortedSet<Waiter> Waiters { get; } = new(ByCreateRevision);

        public LockQueueView? IdleView { get; set; }
    }
}
