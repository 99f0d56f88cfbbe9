namespace Regatta.Server.Kv;

/// <summary>Counts the reads and writes that this node serves, through any API, for the console's graphs. Thread-safe.</summary>
internal sealed class TrafficCounters(TimeProvider time)
{
    private long _readCount;
    private long _writeCount;
    private long _totalWriteTicks;

    public long ReadCount => Interlocked.Read(ref _readCount);

    /// <summary>The number of successful writes.</summary>
    public long WriteCount => Interlocked.Read(ref _writeCount);

    public TimeSpan TotalWriteTime => new(Interlocked.Read(ref _totalWriteTicks));

    public LatencyHistogram WriteLatencies { get; } = new();

    public void RecordRead() => Interlocked.Increment(ref _readCount);

    public long GetWriteStartTimestamp() => time.GetTimestamp();

    public void RecordWrite(long startedAt)
    {
        TimeSpan latency = time.GetElapsedTime(startedAt);
        WriteLatencies.Record(latency);
        Interlocked.Add(ref _totalWriteTicks, latency.Ticks);
        Interlocked.Increment(ref _writeCount);
    }
}
