using Google.Protobuf;
using Regatta.Core;
using Regatta.Replication.Feed;

namespace Regatta.Server.Replication.Feed;

/// <summary>
/// An encoded batch of changes from a changelog, which can be sent to any follower that is at the batch's start position.
/// </summary>
/// <param name="ItemWithoutChanges">
/// The result of reading the changelog, without the changes themselves. Those are encoded in <c>Commands</c>.
/// </param>
/// <param name="NextRevision">
/// The next revision to read. Together with <paramref name="Chain"/>, it is the position after these changes.
/// </param>
internal sealed record EncodedChanges(FeedItem ItemWithoutChanges, ByteString Commands, long NextRevision, ChainHash? Chain)
{
    public int UncompressedBytes { get; } = Commands.Length;

    public bool IsCompressed => Commands.Length < UncompressedBytes;

    /// <summary>Returns the batch in compressed form, or as it is if that does not pay.</summary>
    public EncodedChanges Compress() => LinkCompression.TryCompress(Commands.Span) is { } frames ? this with { Commands = frames } : this;
}

/// <summary>
/// Caches recently encoded batches of changes for all tables, keyed by start position. Followers at the same position need the same batch,
/// so it is read from the changelog and compressed only once. Thread-safe.
/// </summary>
internal sealed class ChangeBatchCache
{
    private const int MaxBytes = 8 << 20;

    /// <summary>The overhead charged for each cache entry in addition to its changes. It also limits the number of entries.</summary>
    private const int EntryOverheadBytes = 2 << 10;

    private readonly Dictionary<BatchKey, EncodedChanges> _byPosition = [];
    private readonly Queue<(BatchKey Key, int Bytes)> _evictionQueue = [];
    private long _cachedBytes;

    public EncodedChanges? Find(FeedPosition position, bool mayCompress)
    {
        lock (_evictionQueue)
            return _byPosition.GetValueOrDefault(CreateKey(position, mayCompress));
    }

    public void Add(FeedPosition position, bool mayCompress, EncodedChanges changes)
    {
        lock (_evictionQueue)
        {
            int bytes = changes.Commands.Length + EntryOverheadBytes;
            _cachedBytes += bytes;
            while (_cachedBytes > MaxBytes && _evictionQueue.TryDequeue(out (BatchKey Key, int Bytes) oldest))
            {
                _byPosition.Remove(oldest.Key);
                _cachedBytes -= oldest.Bytes;
            }

            _byPosition[CreateKey(position, mayCompress)] = changes;
            _evictionQueue.Enqueue((CreateKey(position, mayCompress), bytes));
        }
    }

    private static BatchKey CreateKey(FeedPosition position, bool mayCompress) =>
        new(new FeedPosition(position.NextRevision, position.Incarnation, position.Chain), mayCompress);

    private readonly record struct BatchKey(FeedPosition Position, bool MayCompress);
}
