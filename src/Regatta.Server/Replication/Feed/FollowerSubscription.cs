using Regatta.Protocol.Replication;
using Regatta.Replication.Feed;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Replication.Feed;

/// <summary>
/// A follower's subscription to one table on a stream: its changelog position and its flow-control credit. It runs no task or timer of its
/// own.
/// </summary>
/// <param name="pacer">Null if the follower does not accept batches in parts.</param>
/// <param name="enqueue">Makes the stream's sender call <see cref="NextUpdate"/>.</param>
internal sealed class FollowerSubscription(
    ulong id, long credit, StreamPacer? pacer, bool acceptsZstd, Action<FollowerSubscription> enqueue)
{
    private const long NoRevisionSent = -1;
    private const int MaxTableNameBytes = 2 * TableName.MaxLength;

    private long _creditBytes = credit;

    /// <summary>
    /// The flow-control credit, in bytes, that was available just after the follower last added credit. It caps the batch size, so that a
    /// follower with little memory gets small batches.
    /// </summary>
    private long _creditAtLastGrant = credit;
    private long _sentCompactedRevision = NoRevisionSent;
    private FeedPosition _position;
    private Action<FeedItem>? _checkMaySend;
    private Action? _unpinChangelog;
    private BatchPrefix? _receivedPrefix;
    private (EncodedChanges Batch, SplitBatch Parts)? _splitBatch;
    private volatile SharedTableFeed? _feed;
    private volatile ServerError? _failure;
    private volatile bool _hasPassedReadBarrier;
    private volatile bool _hasCaughtUp;

    public LinkedListNode<FollowerSubscription>? SendQueueNode { get; set; }

    public bool IsClosed { get; private set; }

    public bool IsCatalogue { get; private set; }

    // A subscription that has the turn needs no credit. Otherwise a table that has stalled at the follower would block the others.
    private bool CanSend =>
        pacer?.CurrentLargeBatchSender == this || (Volatile.Read(ref _creditBytes) > 0 && pacer?.IsWaiting(this) != true);

    public static FollowFailure ToFailure(ServerError error) => new() { Code = (uint)error.GeneralKind, Message = error.Message };

    public void Open(Call call, ReplicateRequest request, BatchPrefix? received, ReplicationSource tableFeeds, SharedFeedRegistry feeds)
    {
        IsCatalogue = request.Table == ReplicationSource.CatalogueName;
        _receivedPrefix = received is { Hash.Length: 16 } ? new BatchPrefix { Length = received.Length, Hash = received.Hash } : null;
        try
        {
            _position = ReplicationFeedMessages.ReadPosition(request);
            if (_position.Incarnation is null)
                throw ServerError.Invalid("history_id (the deployment id) must be set in a Log.Follow request").ToException();
            // An error can quote the name, and stays in memory until it is sent.
            if (request.Table.Length > MaxTableNameBytes)
                throw ServerError.Invalid($"invalid table: the name must have at most {MaxTableNameBytes} bytes").ToException();
            (ServedTable table, _checkMaySend) = tableFeeds.Admit(call, request.Table, _position);
            long followerRevision = _position.NextRevision - 1;
            _unpinChangelog = () => tableFeeds.UnpinChangelog(table, followerRevision);
            _feed = feeds.GetOrCreate(table);
            _ = WaitForFollowerIncarnationAsync(call, tableFeeds, _feed);
            _feed.Subscribe(this);
        }
        catch (ServerException e)
        {
            Fail(e.Error);
        }
    }

    /// <summary>Allows sending to start. Call this when a read barrier that began after <see cref="Open"/> has succeeded.</summary>
    public void Start()
    {
        _hasPassedReadBarrier = true;
        Wake();
    }

    public void Wake() => enqueue(this);

    public void Fail(ServerError error)
    {
        _failure = error;
        Wake();
    }

    public void AddCredit(uint bytes)
    {
        Volatile.Write(ref _creditAtLastGrant, Interlocked.Add(ref _creditBytes, bytes));
        Wake();
    }

    public void Close()
    {
        IsClosed = true;
        _feed?.Unsubscribe(this);
    }

    /// <summary>
    /// Returns the next update, or null if there is nothing to send or no flow-control credit left. Only the stream's sending task calls
    /// this.
    /// </summary>
    /// <param name="maxBytes">The size limit of an update. At a larger revision, the follower is told to fetch a snapshot.</param>
    public TableUpdate? NextUpdate(long maxBytes)
    {
        try
        {
            if (_failure is null)
                return _hasPassedReadBarrier && _hasCaughtUp && CanSend ? Read(_feed!, maxBytes) : null;
        }
        catch (Exception e) when (_feed!.ErrorOf(e) is { } error)
        {
            _failure = error;
        }

        return new TableUpdate { Id = id, Failure = ToFailure(_failure!) };
    }

    private async Task WaitForFollowerIncarnationAsync(Call call, ReplicationSource tableFeeds, SharedTableFeed feed)
    {
        try
        {
            await tableFeeds.CatchUpCatalogueAsync(call, feed.Table, _position);
            _hasCaughtUp = true;
            Wake();
        }
        catch (Exception e)
        {
            Fail(feed.ErrorOf(e) ?? ServerError.TableClosed);
        }
    }

    private TableUpdate? Read(SharedTableFeed feed, long maxBytes)
    {
        EncodedChanges batch = _splitBatch?.Batch
            ?? feed.Read(_position, isFirst: _sentCompactedRevision == NoRevisionSent, BatchBytes(), maxBytes, acceptsZstd);
        _checkMaySend!(batch.ItemWithoutChanges);
        if (batch.ItemWithoutChanges is FeedItem.CaughtUp && feed.Table.Group.Reader.CompactRevision == _sentCompactedRevision
            && pacer?.CurrentLargeBatchSender != this)
            return null;

        TableUpdate update = new()
        {
            Id = id,
            State = ReplicationFeedMessages.ToStateResponse(
                ReplicationSource.WithTableState(batch.ItemWithoutChanges, feed.Table), includeHistory: true),
        };
        _sentCompactedRevision = (long)update.State.Compacted;
        bool isSent = AddChanges(update, batch);
        if (isSent && batch.IsCompressed)
            update.UncompressedBytes = (uint)batch.UncompressedBytes;
        Interlocked.Add(ref _creditBytes, -LinkCompression.UncompressedSize(update));
        if (!isSent)
        {
            Wake();
            return update;
        }

        pacer?.EndTurn(this);
        (_position, _splitBatch, _receivedPrefix) = (_position with { NextRevision = batch.NextRevision, Chain = batch.Chain }, null, null);
        if (batch.NextRevision <= (long)update.State.LeaderIndex)
            Wake();
        else
            Interlocked.Exchange(ref _unpinChangelog, null)?.Invoke();
        return update;
    }

    /// <summary>The size of the batch to read. It is small if it cannot be sent in parts now.</summary>
    private long BatchBytes() => Math.Min(Volatile.Read(ref _creditAtLastGrant), pacer switch
    {
        not null when IsCatalogue => pacer.Window.LimitBytes,
        { CurrentLargeBatchSender: { } sender } when sender != this => pacer.Window.ChunkBytes / 2,
        _ => long.MaxValue,
    });

    /// <summary>Puts the batch or its next part into the update, or nothing if the batch must wait for its turn.</summary>
    /// <returns>Whether the follower has the whole batch after this update.</returns>
    private bool AddChanges(TableUpdate update, EncodedChanges batch)
    {
        if (_splitBatch is null && !IsCatalogue && pacer is not null && pacer.IsLarge(batch))
        {
            if (!pacer.TryTakeTurn(this))
                return false;
            // If the port is short of memory, the batch goes out whole, and waits for memory like any large message.
            if (pacer.TryReserveMemory(batch))
                _splitBatch = (batch, new SplitBatch(batch.Commands, _receivedPrefix));
        }

        if (_splitBatch?.Parts is not { } parts)
        {
            update.Commands = batch.Commands;
            return true;
        }

        update.Part = parts.NextPart(pacer!.Window.ChunkBytes);
        return parts.IsFullySent;
    }
}
