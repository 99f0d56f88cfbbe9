namespace Regatta.Api.Transport;

/// <param name="MaxTotalCallMemoryBytes">
/// Approximate limit on the total memory of all pending calls, as <see cref="CallMemoryTracker"/> counts it.
/// </param>
internal sealed record ListenerLimits(int MaxConnections, long MaxTotalCallMemoryBytes, int MaxStreamsPerConnection, long MaxRequestBytes)
{
    /// <summary>The bytes of a request that can arrive before its call reads them.</summary>
    public const int StreamWindowBytes = 1 << 20;

    private const long BytesPerHandshake = 512 << 10;

    public int MaxPendingTlsHandshakes => (int)Math.Max(16, MaxTotalCallMemoryBytes / BytesPerHandshake);

    /// <summary>The most that one request may grow when it is decompressed and parsed. The largest transaction fits.</summary>
    public long MaxRequestExpansionBytes => Math.Max(Math.Max(16L << 20, 4 * MaxRequestBytes), MaxTotalCallMemoryBytes / 4);

    /// <summary>The most that all requests may grow together.</summary>
    public long MaxTotalExpansionBytes => Math.Max(MaxRequestExpansionBytes, MaxTotalCallMemoryBytes);

    /// <summary>The memory for the pending calls of strangers. They are not counted while the whole port uses less than this.</summary>
    public long MaxUnauthenticatedBytes => Math.Max(MaxTotalCallMemoryBytes / 16, 16 * CallMemoryTracker.MinChargeBytes);

    /// <summary>The most that calls may keep in memory while they wait for a reservation.</summary>
    public long MaxWaitingBytes => Math.Max(MaxTotalCallMemoryBytes, 8L << 20);

    /// <summary>Computes a port's limits from the memory available to its calls.</summary>
    /// <param name="connections">The connection limit. Raised to 8 if it is lower.</param>
    /// <param name="streams">The maximum number of concurrent calls per connection. Reduced if there is not enough memory.</param>
    public static ListenerLimits FromResources(long bytes, long connections, long streams, long requestBytes)
    {
        // Cap the number of streams, so that one connection's pending calls cannot exceed its share of the memory.
        streams = Math.Min(streams, bytes / ClientConnection.PortMemoryShareDivisor / CallMemoryTracker.MinChargeBytes);
        return new ListenerLimits((int)Math.Max(connections, 8), bytes, (int)Math.Max(streams, 1), requestBytes);
    }
}
