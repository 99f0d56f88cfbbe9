namespace Regatta.Tables.Snapshots;

/// <summary>
/// A first-come, first-served queue of the tables for which other sites are awaiting a snapshot. Sites that want the same table share one
/// place in the queue, because one snapshot serves them all. Thread-safe.
/// </summary>
internal sealed class SnapshotQueue(TimeProvider time)
{
    /// <summary>
    /// How long a table keeps its place in the queue when no site is waiting for its snapshot any more. A site that retries within this
    /// time need not start at the back. Other tables can move ahead in the meantime.
    /// </summary>
    private static readonly TimeSpan IdleTicketTtl = TimeSpan.FromMinutes(1);

    private readonly List<QueueTicket> _tickets = [];
    private TaskCompletionSource _changed = new(TaskCreationOptions.RunContinuationsAsynchronously);

    /// <summary>
    /// Completes when the queue advances or a snapshot is deleted. Read this before trying to open a snapshot, so that no wake-up is
    /// missed.
    /// </summary>
    public Task Changed => Volatile.Read(ref _changed).Task;

    public void NotifyChanged() => Interlocked.Exchange(ref _changed, new(TaskCreationOptions.RunContinuationsAsynchronously)).SetResult();

    public QueueTicket Enter(long group)
    {
        lock (_tickets)
        {
            _tickets.RemoveAll(
                other => other.WaiterCount == 0 && (other.IsServed || time.GetElapsedTime(other.LastWaiterLeftAt) > IdleTicketTtl));
            if (_tickets.Find(other => other.Group == group && !other.IsServed) is not { } ticket)
                _tickets.Add(ticket = new QueueTicket(group));
            ticket.WaiterCount++;
            return ticket;
        }
    }

    public int CountAhead(QueueTicket ticket)
    {
        lock (_tickets)
            return _tickets.TakeWhile(other => other != ticket).Count(static other => other is { WaiterCount: > 0, IsServed: false });
    }

    /// <summary>Later requests for the table go to the end of the queue.</summary>
    public void MarkServed(QueueTicket ticket)
    {
        lock (_tickets)
            ticket.IsServed = true;
        NotifyChanged();
    }

    public void RemoveWaiter(QueueTicket ticket)
    {
        lock (_tickets)
            (ticket.WaiterCount, ticket.LastWaiterLeftAt) = (ticket.WaiterCount - 1, time.GetTimestamp());
        NotifyChanged();
    }

    /// <summary>Guarded by the queue's lock.</summary>
    internal sealed class QueueTicket(long group)
    {
        public long Group => group;

        public int WaiterCount { get; set; }

        public long LastWaiterLeftAt { get; set; }

        public bool IsServed { get; set; }
    }
}
