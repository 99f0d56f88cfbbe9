namespace Regatta.Protocol.Channels;

/// <summary>Tracks whether bytes are still arriving from a node, even in the middle of a long message. Thread-safe.</summary>
internal sealed class ReadActivity
{
    private long _reads;

    /// <summary>Grows whenever a connection to the node has received something.</summary>
    public long Reads => Volatile.Read(ref _reads);

    public void Count() => Interlocked.Increment(ref _reads);
}
