using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Releases.Feedback;

/// <summary>
/// Counts how the watchers of one table on one node have come and gone since a release arrived. A watcher is a connection with at least one
/// watch. Times are monotonic. Not thread-safe.
/// </summary>
/// <remarks>Watchers have no identity across connections, so any new watcher that stays replaces any that left (decision 0052).</remarks>
internal sealed class WatcherTally
{
    private readonly Dictionary<string, Watcher> _watchers = new(StringComparer.Ordinal);
    private WatcherCounts _forgotten = new();
    private TimeSpan _grace;
    private TimeSpan _pruned;

    public bool IsEmpty => _watchers.Count == 0;

    /// <summary>Starts counting again, from the watchers that are connected now.</summary>
    /// <param name="grace">How long a watcher may be away. A new one has stayed after half that time.</param>
    public void Restart(TimeSpan grace)
    {
        (_forgotten, _grace) = (new WatcherCounts(), grace);
        foreach ((string connection, Watcher watcher) in _watchers)
        {
            watcher.Joined = null;
            if (watcher.Watches == 0)
                _watchers.Remove(connection);
        }
    }

    public void Open(string connection, TimeSpan now)
    {
        if (!_watchers.TryGetValue(connection, out Watcher? watcher))
            _watchers.Add(connection, watcher = new Watcher { Joined = now });
        watcher.Watches++;
    }

    /// <param name="byServer">The server ended the watch, which says nothing about the client.</param>
    public void Close(string connection, bool byServer, TimeSpan now)
    {
        Watcher watcher = _watchers[connection];
        if (--watcher.Watches > 0)
            return;
        (watcher.Left, watcher.WasDismissed) = (now, byServer);
        if (_grace == TimeSpan.Zero || !HasStayed(watcher, now))
            _watchers.Remove(connection);
        else if (now - _pruned > _grace)
            Prune(now);
    }

    /// <param name="atWorst">Assume that no watcher that is away returns.</param>
    public WatcherCounts Count(TimeSpan now, bool atWorst)
    {
        Prune(now);
        WatcherCounts counts = _forgotten.Clone();
        foreach (Watcher watcher in _watchers.Values.Where(watcher => HasStayed(watcher, now)))
            Add(counts, watcher, isAway: atWorst && watcher.Watches == 0);
        return counts;
    }

    private static void Add(WatcherCounts counts, Watcher watcher, bool isAway)
    {
        bool isGone = isAway && !watcher.WasDismissed;
        if (watcher.Joined is null)
            (counts.Before, counts.Gone) = (counts.Before + 1, counts.Gone + (isGone ? 1u : 0));
        else if (isGone)
            counts.GoneAgain++;
        else
            counts.Joined++;
    }

    private bool HasStayed(Watcher watcher, TimeSpan now) => watcher.Joined is not { } joined || now - joined >= _grace / 2;

    private void Prune(TimeSpan now)
    {
        _pruned = now;
        foreach ((string connection, Watcher watcher) in _watchers)
        {
            if (watcher.Watches == 0 && now - watcher.Left >= _grace && _watchers.Remove(connection))
                Add(_forgotten, watcher, isAway: true);
        }
    }

    private sealed class Watcher
    {
        public int Watches { get; set; }

        /// <summary>Null: before the release.</summary>
        public TimeSpan? Joined { get; set; }

        /// <summary>Only meaningful while it has no watches, like <see cref="WasDismissed"/>.</summary>
        public TimeSpan Left { get; set; }

        public bool WasDismissed { get; set; }
    }
}
