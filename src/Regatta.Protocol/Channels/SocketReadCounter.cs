namespace Regatta.Protocol.Channels;

/// <summary>Tracks whether bytes are still arriving from a node, even in the middle of a long message. Thread-safe.</summary>
internal sealed class SocketReadCounter
{
    private long _readCount;

    /// <summary>Grows whenever a connection to the node has received something.</summary>
    public long ReadCount => Volatile.Read(ref _readCount);

    public void RecordRead() => Interlocked.Increment(ref _readCount);
}
