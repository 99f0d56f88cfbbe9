namespace Regatta.Server.Kv;

/// <summary>Counts the reads and writes that this node serves, through any API, for the console's graphs. Thread-safe.</summary>
internal sealed class Traffic(TimeProvider time)
{
    private long _reads;
    private long _writes;
    private long _writeTicks;

    public long Reads => Interlocked.Read(ref _reads);

    /// <summary>The number of successful writes.</summary>
    public long Writes => Interlocked.Read(ref _writes);

    /// <summary>The total duration of <see cref="Writes"/>.</summary>
    public TimeSpan WriteTime => new(Interlocked.Read(ref _writeTicks));

    public void CountRead() => Interlocked.Increment(ref _reads);

    /// <summary>Returns a start timestamp to pass to <see cref="CountWrite"/> when the write succeeds.</summary>
    public long StartWrite() => time.GetTimestamp();

    public void CountWrite(long started)
    {
        Interlocked.Add(ref _writeTicks, time.GetElapsedTime(started).Ticks);
        Interlocked.Increment(ref _writes);
    }
}
