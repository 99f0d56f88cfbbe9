namespace Regatta.Protocol.Channels;

/// <summary>Shows whether bytes arrive from a node, even while no message is complete. Thread-safe.</summary>
internal sealed class ReadActivity
{
    private long _reads;

    /// <summary>Grows whenever a connection to the node has received something.</summary>
    public long Reads => Volatile.Read(ref _reads);

    public void Count() => Interlocked.Increment(ref _reads);
}
