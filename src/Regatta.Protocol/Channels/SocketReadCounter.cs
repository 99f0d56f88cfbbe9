namespace Regatta.Protocol.Channels;

/// <summary>Tracks whether bytes are still arriving from a node, even in the middle of a long message. Thread-safe.</summary>
internal sealed class SocketReadCounter
{
    private long _readCount;
    private long _lastHandshakeReadAt = long.MinValue;

    /// <summary>Grows whenever a connection to the node has received something.</summary>
    public long ReadCount => Volatile.Read(ref _readCount);

    /// <summary>When the node last answered a step of a handshake, as a timestamp of the channel's clock. The minimum if never.</summary>
    public long LastHandshakeReadAt => Volatile.Read(ref _lastHandshakeReadAt);

    public void RecordRead() => Interlocked.Increment(ref _readCount);

    public void RecordHandshakeRead(long timestamp) => Volatile.Write(ref _lastHandshakeReadAt, timestamp);
}
