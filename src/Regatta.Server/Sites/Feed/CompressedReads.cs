using System.IO.Hashing;
using Google.Protobuf;

namespace Regatta.Server.Sites.Feed;

/// <summary>
/// Keeps the compressed form of the latest snapshot reads, so that followers that fetch a table together share the work. Thread-safe.
/// </summary>
/// <remarks>
/// Reads are found by their content, because each fetch has its own snapshot of mostly the same files. A hash collision would only fail
/// the follower's check of that file.
/// </remarks>
internal sealed class CompressedReads : IDisposable
{
    private const int EntryBytes = 512;

    private static readonly TimeSpan IdleTime = TimeSpan.FromSeconds(10);

    private readonly Lock _gate = new();
    private readonly Dictionary<Key, ByteString> _frames = [];
    private readonly Queue<Key> _order = [];
    private readonly long _maxBytes;
    private readonly ITimer _expiry;
    private long _bytes;

    public CompressedReads(long maxBytes, TimeProvider time)
    {
        _maxBytes = maxBytes;
        _expiry = time.CreateTimer(_ => Shrink(0), null, Timeout.InfiniteTimeSpan, Timeout.InfiniteTimeSpan);
    }

    /// <inheritdoc cref="LinkCompression.TryCompress"/>
    public ByteString? TryCompress(ByteString table, ReadOnlySpan<byte> read)
    {
        Key key = new(table, XxHash128.HashToUInt128(read));
        lock (_gate)
        {
            if (_frames.TryGetValue(key, out ByteString? known))
                return known;
        }

        if (LinkCompression.TryCompress(read) is not { } frames)
            return null;
        lock (_gate)
        {
            if (_frames.TryAdd(key, frames))
            {
                _order.Enqueue(key);
                _bytes += EntryBytes + frames.Length;
            }
        }

        Shrink(_maxBytes);
        _expiry.Change(IdleTime, Timeout.InfiniteTimeSpan);
        return frames;
    }

    public void Dispose() => _expiry.Dispose();

    private void Shrink(long maxBytes)
    {
        lock (_gate)
        {
            while (_bytes > maxBytes && _frames.Remove(_order.Dequeue(), out ByteString? oldest))
                _bytes -= EntryBytes + oldest.Length;
        }
    }

    private readonly record struct Key(ByteString Table, UInt128 Hash);
}
