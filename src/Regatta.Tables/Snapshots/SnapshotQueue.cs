namespace Regatta.Tables.Snapshots;

/// <summary>
/// The order in which tables get a snapshot for other sites: first come, first served. All sites that wait for one table share a place, as
/// they will share the snapshot. Thread-safe.
/// </summary>
internal sealed class SnapshotQueue(TimeProvider time)
{
    /// <summary>A place without waiters holds up nobody, and is kept this long for a site that asks again.</summary>
    private static readonly TimeSpan Kept = TimeSpan.FromMinutes(1);

    private readonly List<Place> _places = [];
    private TaskCompletionSource _moved = new(TaskCreationOptions.RunContinuationsAsynchronously);

    /// <summary>Completes when it is worth another try. Take it before trying.</summary>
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

    /// <summary>How many tables wait before this one.</summary>
    public int Before(Place own)
    {
        lock (_places)
            return _places.TakeWhile(place => place != own).Count(static place => place is { Waiters: > 0, IsServed: false });
    }

    /// <summary>The table has a snapshot now. Later requests for it queue at the end.</summary>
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

    /// <summary>A table's place. The queue's lock guards it.</summary>
    internal sealed class Place(long group)
    {
        public long Group => group;

        public int Waiters { get; set; }

        public long LeftAt { get; set; }

        public bool IsServed { get; set; }
    }
}
