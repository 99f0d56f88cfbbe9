namespace Regatta.Transport;

/// <summary>
/// Limits the bytes that a transfer has in flight to what the link delivers within <see cref="TargetDelay"/>. That fills the link, yet
/// other messages wait only briefly in its queues, and a reset loses little. Thread-safe.
/// </summary>
/// <remarks>See docs/design/replication.md#transfers-on-bad-links.</remarks>
public sealed class TransferWindow(TimeProvider time)
{
    private const int MinBytes = 8 << 10;
    private const int InitialBytes = 32 << 10;
    private const int MaxWindowBytes = 64 << 20;
    private const int MinChunkBytes = 4 << 10;
    private const int MaxChunkBytes = 1 << 20;

    // A short burst proves little, because a traffic shaper lets it pass at full speed. The window grows to at most this multiple of it.
    private const double MaxGrowthFactor = 3;

    private static readonly TimeSpan BaseRoundTripCap = TimeSpan.FromSeconds(2);

    // After this long without a delivery the window starts small again, because the link may have changed.
    private static readonly TimeSpan IdleResetTimeout = TimeSpan.FromSeconds(10);

    private readonly Lock _gate = new();
    private int _windowBytes = InitialBytes;
    private long _bytesInFlight;
    private long _lastDeliveryAt = time.GetTimestamp();
    private TimeSpan _minRoundTrip = BaseRoundTripCap;

    /// <summary>The current limit on the bytes in flight.</summary>
    public int LimitBytes
    {
        get
        {
            lock (_gate)
                return _windowBytes > InitialBytes && time.GetElapsedTime(_lastDeliveryAt) > IdleResetTimeout ? InitialBytes : _windowBytes;
        }
    }

    /// <summary>The size that the next chunk should have. Several fit in the window, so that the link stays busy.</summary>
    public int ChunkBytes => Math.Clamp(LimitBytes / 4, MinChunkBytes, MaxChunkBytes);

    /// <summary>Always true if nothing is in flight.</summary>
    public bool CanSend => Volatile.Read(ref _bytesInFlight) < LimitBytes;

    /// <summary>
    /// A round trip plus half a second. TCP needs further round trips to repair a loss, so five are allowed, up to one second.
    /// </summary>
    private TimeSpan TargetDelay =>
        TimeSpan.FromSeconds(Math.Max(_minRoundTrip.TotalSeconds + 0.5, Math.Min(5 * _minRoundTrip.TotalSeconds, 1)));

    /// <summary>Pass the result to <see cref="RecordDelivery"/>.</summary>
    public SentChunk RecordSend(int bytes) => new(bytes, Interlocked.Add(ref _bytesInFlight, bytes), time.GetTimestamp());

    /// <summary>Records that a chunk has arrived, and resizes the window by at most the chunk's size.</summary>
    public void RecordDelivery(SentChunk chunk)
    {
        lock (_gate)
        {
            int oldSize = LimitBytes;
            _lastDeliveryAt = time.GetTimestamp();
            Interlocked.Add(ref _bytesInFlight, -chunk.Bytes);
            TimeSpan delay = time.GetElapsedTime(chunk.SentAt, _lastDeliveryAt);
            // A delay that remains with the smallest window is not this transfer's doing: the path is longer now, or others fill it.
            if (delay < _minRoundTrip || (oldSize == MinBytes && chunk.InFlight < 2 * MinBytes))
                _minRoundTrip = delay < BaseRoundTripCap ? delay : BaseRoundTripCap;

            // rate = chunk.InFlight / delay, and the ideal window = rate * TargetDelay.
            double gain = Math.Min(TargetDelay / delay, MaxGrowthFactor);
            // Each late chunk takes off only its own share, so that a single lost packet does not empty the window.
            double newSize = gain < 1
                ? oldSize - (chunk.Bytes * (1 - gain))
                : Math.Clamp(chunk.InFlight * gain, oldSize, oldSize + chunk.Bytes);
            _windowBytes = Math.Clamp((int)newSize, MinBytes, MaxWindowBytes);
        }
    }
}

/// <summary>A chunk of a transfer that has not arrived yet.</summary>
/// <param name="InFlight">The bytes that were in flight when it was sent, including its own.</param>
public readonly record struct SentChunk(int Bytes, long InFlight, long SentAt);
