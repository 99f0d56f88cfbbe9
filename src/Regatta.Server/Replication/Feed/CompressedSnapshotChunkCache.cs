using System.IO.Hashing;
using Google.Protobuf;

namespace Regatta.Server.Replication.Feed;

/// <summary>
/// Keeps the compressed form of the latest snapshot reads, so that followers that fetch a table together share the work. Thread-safe.
/// </summary>
/// <remarks>
/// Reads are found by their content, because each fetch has its own snapshot of mostly the same files. A hash collision would only fail
/// the follower's check of that file.
/// </remarks>
internal sealed class CompressedSnapshotChunkCache : IDisposable
{
    private const int EntryOverheadBytes = 512;

    private static readonly TimeSpan IdleTimeout = TimeSpan.FromSeconds(10);

    private readonly Lock _gate = new();
    private readonly Dictionary<ContentKey, ByteString> _compressedByKey = [];
    private readonly Queue<ContentKey> _evictionQueue = [];
    private readonly long _maxBytes;
    private readonly ITimer _expiryTimer;
    private long _cachedBytes;

    public CompressedSnapshotChunkCache(long maxBytes, TimeProvider time)
    {
        _maxBytes = maxBytes;
        _expiryTimer = time.CreateTimer(_ => Shrink(0), null, Timeout.InfiniteTimeSpan, Timeout.InfiniteTimeSpan);
    }

    /// <inheritdoc cref="LinkCompression.TryCompress"/>
    public ByteString? TryCompress(ByteString table, ReadOnlySpan<byte> data)
    {
        ContentKey key = new(table, XxHash128.HashToUInt128(data));
        lock (_gate)
        {
            if (_compressedByKey.TryGetValue(key, out ByteString? cached))
                return cached;
        }

        if (LinkCompression.TryCompress(data) is not { } frames)
            return null;
        lock (_gate)
        {
            if (_compressedByKey.TryAdd(key, frames))
            {
                _evictionQueue.Enqueue(key);
                _cachedBytes += EntryOverheadBytes + frames.Length;
            }
        }

        Shrink(_maxBytes);
        _expiryTimer.Change(IdleTimeout, Timeout.InfiniteTimeSpan);
        return frames;
    }

    public void Dispose() => _expiryTimer.Dispose();

    private void Shrink(long maxBytes)
    {
        lock (_gate)
        {
            while (_cachedBytes > maxBytes && _compressedByKey.Remove(_evictionQueue.Dequeue(), out ByteString? oldest))
                _cachedBytes -= EntryOverheadBytes + oldest.Length;
        }
    }

    private readonly record struct ContentKey(ByteString Table, UInt128 Hash);
}
