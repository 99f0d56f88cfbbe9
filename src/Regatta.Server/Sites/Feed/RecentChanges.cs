using Google.Protobuf;
using Regatta.Core;
using Regatta.Replication.Feed;

namespace Regatta.Server.Sites.Feed;

/// <summary>
/// An encoded batch of changes from a changelog, which can be sent to any follower that is at the batch's start position.
/// </summary>
/// <param name="Item">The result of reading the changelog, without the changes themselves. Those are encoded in <c>Commands</c>.</param>
/// <param name="Next">The next revision to read. Together with <paramref name="Chain"/>, it is the position after these changes.</param>
internal sealed record EncodedChanges(FeedItem Item, ByteString Commands, long Next, ChainHash? Chain);

/// <summary>
/// Caches recently encoded batches of changes for all tables, keyed by start position. Followers at the same position need the same batch,
/// so it is read from the changelog only once. Thread-safe.
/// </summary>
internal sealed class RecentChanges
{
    private const int MostBytes = 8 << 20;

    /// <summary>The overhead charged for each cache entry in addition to its changes. It also limits the number of entries.</summary>
    private const int EntryBytes = 2 << 10;

    private readonly Dictionary<FeedPosition, EncodedChanges> _byPosition = [];
    private readonly Queue<(FeedPosition Position, int Bytes)> _byAge = [];
    private long _bytes;

    public EncodedChanges? Find(FeedPosition position)
    {
        lock (_byAge)
            return _byPosition.GetValueOrDefault(Key(position));
    }

    public void Add(FeedPosition position, EncodedChanges changes)
    {
        lock (_byAge)
        {
            int bytes = changes.Commands.Length + EntryBytes;
            _bytes += bytes;
            while (_bytes > MostBytes && _byAge.TryDequeue(out (FeedPosition Position, int Bytes) oldest))
            {
                _byPosition.Remove(oldest.Position);
                _bytes -= oldest.Bytes;
            }

            _byPosition[Key(position)] = changes;
            _byAge.Enqueue((Key(position), bytes));
        }
    }

    private static FeedPosition Key(FeedPosition position) => new(position.Next, position.Incarnation, position.Chain);
}
