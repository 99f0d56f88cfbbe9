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
    private static readonly TimeSpan Kept = TimeSpan.FromMinutes(1);

    private readonly List<Place> _places = [];
    private TaskCompletionSource _moved = new(TaskCreationOptions.RunContinuationsAsynchronously);

    /// <summary>
    /// Completes when the queue advances or a snapshot is deleted. Read this before trying to open a snapshot, so that no wake-up is
    /// missed.
    /// </summary>
    public Task Moved => Volatile.Read(ref _moved).Task;

    public void Move() => Interlocked.Exchange(ref _moved, new(TaskCreationOptions.RunContinuationsAsynchronously)).SetResult();

    public Place Enter(long group)
    {
        lock (_places)
        {
            _places.RemoveAll(place => place.Waiters == 0 && (place.IsServed || time.GetElapsedTime(place.LeftAt) > Kept));
            if (_places.Find(place => place.Group == group && !place.IsServed) is not { } own)
                _places.Add(own = new Place(group));
            own.Waiters++;
            return own;
        }
    }

    /// <summary>Returns the number of tables that are waiting ahead of the given place in the queue.</summary>
    public int Before(Place own)
    {
        lock (_places)
            return _places.TakeWhile(place => place != own).Count(static place => place is { Waiters: > 0, IsServed: false });
    }

    /// <summary>Records that a table has got its snapshot. Later requests for the table go to the end of the queue.</summary>
    public void Serve(Place own)
    {
        lock (_places)
            own.IsServed = true;
        Move();
    }

    public void Leave(Place own)
    {
        lock (_places)
            (own.Waiters, own.LeftAt) = (own.Waiters - 1, time.GetTimestamp());
        Move();
    }

    /// <summary>A table's place in the queue. Guarded by the queue's lock.</summary>
    internal sealed class Place(long group)
    {
        public long Group => group;

        public int Waiters { get; set; }

        public long LeftAt { get; set; }

        public bool IsServed { get; set; }
    }
}
