namespace Regatta.Api.Transport;

/// <summary>The limits on the connections, calls and memory of one listening port.</summary>
/// <param name="Connections">Maximum number of open connections.</param>
/// <param name="Bytes">Approximate limit on the total memory of all pending calls, as <see cref="CallMemory"/> counts it.</param>
/// <param name="Streams">Maximum number of concurrent calls on one connection.</param>
/// <param name="RequestBytes">Maximum size of a request, in bytes.</param>
internal sealed record ConnectionLimits(int Connections, long Bytes, int Streams, long RequestBytes)
{
    /// <summary>The bytes of a request that can arrive before its call reads them.</summary>
    public const int StreamWindowBytes = 1 << 20;

    /// <summary>The memory budgeted for each idle connection. The measured usage is 25 KB.</summary>
    private const long ConnectionBytes = 32 << 10;

    private const long HandshakeBytes = 512 << 10;

    /// <summary>
    /// The maximum number of sockets. It exceeds the connection limit, because a connection that is evicted to admit a new one takes time
    /// to close.
    /// </summary>
    public int Sockets => Connections + (Connections / 8) + 8;

    /// <summary>The maximum number of unfinished TLS handshakes.</summary>
    public int Handshakes => (int)Math.Max(16, Bytes / HandshakeBytes);

    /// <summary>The most that one request may grow when it is decompressed and parsed. The largest transaction fits.</summary>
    public long RequestGrowth => Math.Max(Math.Max(16L << 20, 4 * RequestBytes), Bytes / 4);

    /// <summary>The most that all requests may grow together.</summary>
    public long TotalGrowth => Math.Max(RequestGrowth, Bytes);

    /// <summary>The memory for the pending calls of strangers. They are not counted while the whole port uses less than this.</summary>
    public long StrangerBytes => Math.Max(Bytes / 16, 16 * CallMemory.Least);

    /// <summary>The most that calls may keep in memory while they wait for a reservation.</summary>
    public long WaitingBytes => Math.Max(Bytes, 8L << 20);

    /// <summary>Computes a port's limits from the memory and file descriptors available to it.</summary>
    /// <param name="connections">
    /// The connection limit. If 0, the limit is the number of file descriptors or the number of idle connections that fit in half of the
    /// memory, whichever is smaller.
    /// </param>
    /// <param name="streams">The maximum number of concurrent calls per connection. Reduced if there is not enough memory.</param>
    public static ConnectionLimits Of(long bytes, long files, long connections, long streams, long requestBytes)
    {
        if (connections == 0)
            connections = Math.Min(files, bytes / 2 / ConnectionBytes);
        // Cap the number of streams, so that one connection's pending calls cannot exceed its share of the memory.
        streams = Math.Min(streams, bytes / ClientConnection.Share / CallMemory.Least);
        return new ConnectionLimits((int)Math.Max(connections, 8), bytes, (int)Math.Max(streams, 1), requestBytes);
    }
}
