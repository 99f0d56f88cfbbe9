using System.IO.Hashing;
using Regatta.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Replication.Feed;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Features.GoRegatta;

/// <summary>
/// Compares this site's copy of a table with the copy at a leader site that runs Go Regatta. All keys and values are compared, and writes
/// can continue meanwhile.
/// </summary>
/// <remarks>
/// The leader site sends a snapshot at a revision S of its own choice. To get the local content at S, this class opens a read view before
/// requesting the snapshot, and overlays the changes from the view's revision up to S.
/// </remarks>
internal sealed class GoTableComparison(GoLeaderSiteClient leader, TimeProvider time)
{
    private const int BatchBytes = 1 << 20;

    /// <exception cref="ServerException">The two sites' copies of the table differ, or cannot be compared now.</exception>
    public async Task<PlannedTable> CompareAsync(ServedTable table, CancellationToken cancellationToken)
    {
        using ITableView view = table.Group.Reader.OpenView();
        using ReceivedGoSnapshot snapshot = await leader.FetchSnapshotAsync(table, cancellationToken);
        long revision = snapshot.Revision!.Value;
        if (revision < view.Revision)
            throw MismatchError(table, $"this site has revision {view.Revision}, and the leader site only {revision}");
        await table.Group.WaitForRevisionAsync(revision, cancellationToken);
        ChangeOverlay changes = await ReadChangesAsync(table, view.Revision, revision, cancellationToken);
        ContentDigest local = await Task.Run(() => changes.ComputeDigest(view, cancellationToken), cancellationToken);
        ContentDigest remote = await Task.Run(
            () => snapshot.ReadPairs(cancellationToken)
                .Aggregate(default(ContentDigest), static (sum, pair) => sum.WithPair(pair.Key.Span, pair.Value.Span)),
            cancellationToken);
        if (local != remote)
            throw MismatchError(table, $"at revision {revision} the content differs ({local.KeyCount} keys here, {remote.KeyCount} there)");
        return new PlannedTable { Name = table.Name, Revision = (ulong)revision, EqualKeys = local.KeyCount };
    }

    private static ServerException MismatchError(ServedTable table, string detail) => ServerError.FailedPrecondition(
        $"table '{table.Name}' differs from the leader site's: {detail}; this site was not promoted. "
        + "Restart this site's nodes with empty data directories, so that they fetch all tables again").ToException();

    private async Task<ChangeOverlay> ReadChangesAsync(ServedTable table, long after, long last, CancellationToken cancellationToken)
    {
        ChangeOverlay changes = new();
        if (after == last)
            return changes;
        ChangeFeed feed = new(table.Group, table.Incarnation, BatchBytes, time);
        await foreach (FeedItem item in feed.ReadAsync(new FeedPosition(after + 1, null, null), follow: false, cancellationToken))
        {
            foreach (RevisionedCommand command in (item as FeedItem.Commands)?.Items ?? [])
            {
                changes.Add(command.Command);
                if (command.Revision == last)
                    return changes;
            }
        }

        throw new ServerException(
            ErrorKind.Aborted,
                $"table '{table.Name}' could not be compared with the leader site's, "
                + "because this site's copy was replaced by a snapshot during the comparison; repeat the command");
    }

    /// <summary>Summarizes a table's content as a key count and an order-independent hash of all key-value pairs.</summary>
    private readonly record struct ContentDigest(ulong KeyCount, UInt128 HashSum)
    {
        // Skip the empty key: a Go Regatta transaction can write it, but Go Regatta's reads and snapshots never return it.
        public ContentDigest WithPair(ReadOnlySpan<byte> key, ReadOnlySpan<byte> value) =>
            key.IsEmpty ? this : new(KeyCount + 1, HashSum + XxHash128.HashToUInt128(value, (long)XxHash3.HashToUInt64(key)));
    }

    /// <summary>The combined effect of consecutive changes.</summary>
    private sealed class ChangeOverlay
    {
        /// <summary>The latest value of each written key. A null value means that the key was deleted.</summary>
        private readonly Dictionary<ReadOnlyMemory<byte>, ReadOnlyMemory<byte>?> _writtenValues = new(KeyComparer.Instance);
        private readonly List<KeyRange> _deletedRanges = [];

        /// <param name="command">
        /// A command from the changelog. The changelog stores only the writes that a transaction made, so there are no conditions to
        /// evaluate.
        /// </param>
        public void Add(TableCommand command)
        {
            if (command is PutCommand single)
                _writtenValues[single.Key] = single.Value;
            foreach (TxnOp operation in (command as TxnCommand)?.Success ?? [])
            {
                if (operation is TxnOp.Put put)
                    _writtenValues[put.Key] = put.Value;
                else
                    Delete(operation.Keys());
            }
        }

        public ContentDigest ComputeDigest(ITableView view, CancellationToken cancellationToken)
        {
            ContentDigest digest = default;
            foreach ((ReadOnlyMemory<byte> key, ReadOnlyMemory<byte>? value) in _writtenValues)
            {
                if (value is not null)
                    digest = digest.WithPair(key.Span, value.Value.Span);
            }

            using ITableCursor cursor = view.Scan(KeyRange.From(default));
            while (cursor.MoveNext())
            {
                cancellationToken.ThrowIfCancellationRequested();
                byte[] key = cursor.Key.ToArray();
                if (!_writtenValues.ContainsKey(key) && !_deletedRanges.Exists(range => range.Contains(key)))
                    digest = digest.WithPair(key, cursor.Value);
            }

            return digest;
        }

        private void Delete(KeyRange range)
        {
            if (range.IsSingle)
            {
                _writtenValues[range.Start] = null;
                return;
            }

            _deletedRanges.Add(range);
            foreach (ReadOnlyMemory<byte> key in _writtenValues.Keys.Where(key => range.Contains(key.Span)))
                _writtenValues.Remove(key);
        }
    }
}
