using System.Collections.Concurrent;
using System.Diagnostics;

namespace Regatta.Benchmarks.Fleet;

/// <summary>Counts the followers that have each change. Thread-safe.</summary>
internal sealed class Arrivals
{
    private readonly ConcurrentDictionary<(int Table, long Revision), Arrival> _changes = new();

    public void Add(int table, long revision)
    {
        Arrival change = GetOrAdd(table, revision);
        Volatile.Write(ref change.LastAt, Stopwatch.GetTimestamp());
        Interlocked.Increment(ref change.FollowerCount);
    }

    /// <returns>The timestamp at which the last of so many followers got a change; null if some still lack it.</returns>
    public long? FindLastArrival(int table, long revision, int followers)
    {
        Arrival change = GetOrAdd(table, revision);
        return Volatile.Read(ref change.FollowerCount) >= followers ? Volatile.Read(ref change.LastAt) : null;
    }

    private Arrival GetOrAdd(int table, long revision) => _changes.GetOrAdd((table, revision), static _ => new Arrival());

    private sealed class Arrival
    {
        public int FollowerCount;
        public long LastAt;
    }
}
