using Google.Protobuf;
using Regatta.Core;
using Regatta.Replication.Feed;

namespace Regatta.Server.Sites.Feed;

/// <summary>
/// An encoded batch of changes from a changelog, which can be sent to any follower that is at the batch's start position.
/// </summary>
/// <param name="Item">The result of reading the changelog, without the changes themselves. Those are encoded in <c>Commands</c>.</param>
/// <param name="Next">The next revision to read. Together with <paramref name="Chain"/>, it is the position after these changes.</param>
internal sealed record EncodedChanges(FeedItem Item, ByteString Commands, long Next, ChainHash? Chain)
{
    /// <summary>The length of <see cref="Commands"/> before any compression.</summary>
    public int UncompressedBytes { get; } = Commands.Length;

    public bool IsCompressed => Commands.Length < UncompressedBytes;

    /// <summary>Returns the batch in compressed form, or as it is if that does not pay.</summary>
    public EncodedChanges Compress() => LinkCompression.TryCompress(Commands.Span) is { } frames ? this with { Commands = frames } : this;
}

/// <summary>
/// Caches recently encoded batches of changes for all tables, keyed by start position. Followers at the same position need the same batch,
/// so it is read from the changelog and compressed only once. Thread-safe.
/// </summary>
internal sealed class RecentChanges
{
    private const int MostBytes = 8 << 20;

    /// <summary>The overhead charged for each cache entry in addition to its changes. It also limits the number of entries.</summary>
    private const int EntryBytes = 2 << 10;

    private readonly Dictionary<BatchKey, EncodedChanges> _byPosition = [];
    private readonly Queue<(BatchKey Key, int Bytes)> _byAge = [];
    private long _bytes;

    public EncodedChanges? Find(FeedPosition position, bool mayCompress)
    {
        lock (_byAge)
            return _byPosition.GetValueOrDefault(Key(position, mayCompress));
    }

    public void Add(FeedPosition position, bool mayCompress, EncodedChanges changes)
    {
        lock (_byAge)
        {
            int bytes = changes.Commands.Length + EntryBytes;
            _bytes += bytes;
            while (_bytes > MostBytes && _byAge.TryDequeue(out (BatchKey Key, int Bytes) oldest))
            {
                _byPosition.Remove(oldest.Key);
                _bytes -= oldest.Bytes;
            }

            _byPosition[Key(position, mayCompress)] = changes;
            _byAge.Enqueue((Key(position, mayCompress), bytes));
        }
    }

    private static BatchKey Key(FeedPosition position, bool mayCompress) =>
        new(new FeedPosition(position.Next, position.Incarnation, position.Chain), mayCompress);

    private readonly record struct BatchKey(FeedPosition Position, bool MayCompress);
}
