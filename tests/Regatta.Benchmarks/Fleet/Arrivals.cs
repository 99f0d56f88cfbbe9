using System.Collections.Concurrent;
using System.Diagnostics;

namespace Regatta.Benchmarks.Fleet;

/// <summary>Counts the followers that have each change. Thread-safe.</summary>
internal sealed class Arrivals
{
    private readonly ConcurrentDictionary<(int Table, long Revision), Arrival> _changes = new();

    public void Add(int table, long revision)
    {
        Arrival change = Of(table, revision);
        Volatile.Write(ref change.Last, Stopwatch.GetTimestamp());
        Interlocked.Increment(ref change.Followers);
    }

    /// <returns>The timestamp at which the last of so many followers got a change; null if some still lack it.</returns>
    public long? Everywhere(int table, long revision, int followers)
    {
        Arrival change = Of(table, revision);
        return Volatile.Read(ref change.Followers) >= followers ? Volatile.Read(ref change.Last) : null;
    }

    private Arrival Of(int table, long revision) => _changes.GetOrAdd((table, revision), static _ => new Arrival());

    private sealed class Arrival
    {
        public int Followers;
        public long Last;
    }
}
