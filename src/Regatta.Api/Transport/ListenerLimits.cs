namespace Regatta.Api.Transport;

/// <param name="MaxTotalCallMemoryBytes">
/// Approximate limit on the total memory of all pending calls, as <see cref="CallMemoryTracker"/> counts it.
/// </param>
internal sealed record ListenerLimits(int MaxConnections, long MaxTotalCallMemoryBytes, int MaxStreamsPerConnection, long MaxRequestBytes)
{
    /// <summary>The bytes of a request that can arrive before its call reads them.</summary>
    public const int StreamWindowBytes = 1 << 20;

    /// <summary>The memory budgeted for each idle connection. The measured usage is 25 KB.</summary>
    private const long BytesPerConnection = 32 << 10;

    private const long BytesPerHandshake = 512 << 10;

    /// <summary>
    /// The maximum number of sockets. It exceeds the connection limit, because a connection that is evicted to admit a new one takes time
    /// to close.
    /// </summary>
    public int MaxSockets => MaxConnections + (MaxConnections / 8) + 8;

    public int MaxPendingTlsHandshakes => (int)Math.Max(16, MaxTotalCallMemoryBytes / BytesPerHandshake);

    /// <summary>The most that one request may grow when it is decompressed and parsed. The largest transaction fits.</summary>
    public long MaxRequestExpansionBytes => Math.Max(Math.Max(16L << 20, 4 * MaxRequestBytes), MaxTotalCallMemoryBytes / 4);

    /// <summary>The most that all requests may grow together.</summary>
    public long MaxTotalExpansionBytes => Math.Max(MaxRequestExpansionBytes, MaxTotalCallMemoryBytes);

    /// <summary>The memory for the pending calls of strangers. They are not counted while the whole port uses less than this.</summary>
    public long MaxUnauthenticatedBytes => Math.Max(MaxTotalCallMemoryBytes / 16, 16 * CallMemoryTracker.MinChargeBytes);

    /// <summary>The most that calls may keep in memory while they wait for a reservation.</summary>
    public long MaxWaitingBytes => Math.Max(MaxTotalCallMemoryBytes, 8L << 20);

    /// <summary>Computes a port's limits from the memory and file descriptors available to it.</summary>
    /// <param name="connections">
    /// The connection limit. If 0, the limit is the number of file descriptors or the number of idle connections that fit in half of the
    /// memory, whichever is smaller.
    /// </param>
    /// <param name="streams">The maximum number of concurrent calls per connection. Reduced if there is not enough memory.</param>
    public static ListenerLimits FromResources(long bytes, long files, long connections, long streams, long requestBytes)
    {
        if (connections == 0)
            connections = Math.Min(files, bytes / 2 / BytesPerConnection);
        // Cap the number of streams, so that one connection's pending calls cannot exceed its share of the memory.
        streams = Math.Min(streams, bytes / ClientConnection.PortMemoryShareDivisor / CallMemoryTracker.MinChargeBytes);
        return new ListenerLimits((int)Math.Max(connections, 8), bytes, (int)Math.Max(streams, 1), requestBytes);
    }
}
