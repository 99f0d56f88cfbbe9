using Regatta.Protocol.Replication;
using Regatta.Replication.Feed;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Sites.Feed;

/// <summary>
/// A follower's subscription to one table on a stream: its changelog position and its flow-control credit. It runs no task or timer of its
/// own.
/// </summary>
/// <param name="pacer">Null if the follower does not accept batches in parts.</param>
/// <param name="markDue">Makes the stream's sender call <see cref="Next"/>.</param>
internal sealed class Subscription(ulong id, long credit, StreamPacer? pacer, bool acceptsZstd, Action<Subscription> markDue)
{
    private const long NotTold = -1;
    private const int MaxNameBytes = 2 * TableName.MaxLength;

    private long _credit = credit;

    /// <summary>
    /// The flow-control credit, in bytes, that was available just after the follower last added credit. It caps the batch size, so that a
    /// follower with little memory gets small batches.
    /// </summary>
    private long _granted = credit;
    private long _toldCompacted = NotTold;
    private FeedPosition _position;
    private Action<FeedItem>? _check;
    private Action? _unpin;
    private BatchPrefix? _received;
    private SplitBatch? _split;
    private volatile SharedFeed? _feed;
    private volatile ServerError? _failure;
    private volatile bool _hasPassedBarrier;
    private volatile bool _hasCaughtUp;

    /// <summary>This subscription's entry in the stream's send queue, or null if it is not queued.</summary>
    public LinkedListNode<Subscription>? Place { get; set; }

    public bool IsClosed { get; private set; }

    public bool IsCatalogue { get; private set; }

    // A subscription that has the turn needs no credit. Otherwise a table that has stalled at the follower would block the others.
    private bool MaySend => pacer?.Sender == this || (Volatile.Read(ref _credit) > 0 && pacer?.IsWaiting(this) != true);

    public static FollowFailure Failure(ServerError error) => new() { Code = (uint)error.General, Message = error.Message };

    public void Open(Call call, ReplicateRequest from, BatchPrefix? received, TableFeeds gate, SharedFeeds feeds)
    {
        IsCatalogue = from.Table == TableFeeds.CatalogueName;
        _received = received is { Hash.Length: 16 } ? new BatchPrefix { Length = received.Length, Hash = received.Hash } : null;
        try
        {
            _position = FeedMessages.Position(from);
            if (_position.Incarnation is null)
                throw ServerError.Invalid("history_id (the deployment id) must be set in a Log.Follow request").ToException();
            // An error can quote the name, and stays in memory until it is sent.
            if (from.Table.Length > MaxNameBytes)
                throw ServerError.Invalid($"invalid table: the name must have at most {MaxNameBytes} bytes").ToException();
            (ServedTable table, _check) = gate.Admit(call, from.Table, _position);
            long had = _position.Next - 1;
            _unpin = () => gate.Unpin(table, had);
            _feed = feeds.Of(table);
            _ = CatchUpAsync(call, gate, _feed);
            _feed.Join(this);
        }
        catch (ServerException e)
        {
            Fail(e.Error);
        }
    }

    /// <summary>Allows sending to start. Call this when a read barrier that began after <see cref="Open"/> has succeeded.</summary>
    public void Start()
    {
        _hasPassedBarrier = true;
        Wake();
    }

    public void Wake() => markDue(this);

    public void Fail(ServerError error)
    {
        _failure = error;
        Wake();
    }

    public void AddCredit(uint bytes)
    {
        Volatile.Write(ref _granted, Interlocked.Add(ref _credit, bytes));
        Wake();
    }

    public void Close()
    {
        IsClosed = true;
        _feed?.Leave(this);
    }

    /// <summary>
    /// Returns the next update, or null if there is nothing to send or no flow-control credit left. Only the stream's sending task calls
    /// this.
    /// </summary>
    /// <param name="mostBytes">The size limit of an update. A revision that exceeds it ends the subscription with an error.</param>
    public TableUpdate? Next(long mostBytes)
    {
        try
        {
            if (_failure is null)
                return _hasPassedBarrier && _hasCaughtUp && MaySend ? Read(_feed!, mostBytes) : null;
        }
        catch (Exception e) when (_feed!.ErrorOf(e) is { } error)
        {
            _failure = error;
        }

        return new TableUpdate { Id = id, Failure = Failure(_failure!) };
    }

    private async Task CatchUpAsync(Call call, TableFeeds gate, SharedFeed feed)
    {
        try
        {
            await gate.CatchUpAsync(call, feed.Table, _position);
            _hasCaughtUp = true;
            Wake();
        }
        catch (Exception e)
        {
            Fail(feed.ErrorOf(e) ?? ServerError.TableClosed);
        }
    }

    private TableUpdate? Read(SharedFeed feed, long mostBytes)
    {
        EncodedChanges read = _split?.Batch ?? feed.Read(_position, isFirst: _toldCompacted == NotTold, BatchBytes(), acceptsZstd);
        _check!(read.Item);
        if (read.Item is FeedItem.End && feed.Table.Group.Reader.Compacted == _toldCompacted && pacer?.Sender != this)
            return null;
        if (read.UncompressedBytes > mostBytes)
        {
            throw new ServerException(
                ErrorKind.ResourceExhausted,
                $"revision {_position.Next} is too large to replicate ({read.UncompressedBytes} bytes; the limit is {mostBytes}); "
                    + "raise replication.max-recv-message-size-bytes at the follower site");
        }

        TableUpdate update = new() { Id = id, State = FeedMessages.State(TableFeeds.WithState(read.Item, feed.Table), hasHistory: true) };
        _toldCompacted = (long)update.State.Compacted;
        bool isSent = AddChanges(update, read);
        if (isSent && read.IsCompressed)
            update.UncompressedBytes = (uint)read.UncompressedBytes;
        Interlocked.Add(ref _credit, -LinkCompression.UncompressedSize(update));
        if (!isSent)
        {
            Wake();
            return update;
        }

        pacer?.EndTurn(this);
        (_position, _split, _received) = (_position with { Next = read.Next, Chain = read.Chain }, null, null);
        if (read.Next <= (long)update.State.LeaderIndex)
            Wake();
        else
            Interlocked.Exchange(ref _unpin, null)?.Invoke();
        return update;
    }

    /// <summary>The size of the batch to read. It is small if it cannot be sent in parts now.</summary>
    private long BatchBytes() => Math.Min(Volatile.Read(ref _granted), pacer switch
    {
        not null when IsCatalogue => pacer.Window.Bytes,
        { Sender: { } sender } when sender != this => pacer.Window.ChunkBytes / 2,
        _ => long.MaxValue,
    });

    /// <summary>Puts the batch or its next part into the update, or nothing if the batch must wait for its turn.</summary>
    /// <returns>Whether the follower has the whole batch after this update.</returns>
    private bool AddChanges(TableUpdate update, EncodedChanges batch)
    {
        if (_split is null && !IsCatalogue && pacer is not null && pacer.IsLarge(batch))
        {
            if (!pacer.TryTakeTurn(this))
                return false;
            // If the port is short of memory, the batch goes out whole, and waits for memory like any large message.
            if (pacer.TryReserve(batch))
                _split = new SplitBatch(batch, _received);
        }

        if (_split is null)
            update.Commands = batch.Commands;
        else
            update.Part = _split.NextPart(pacer!.Window.ChunkBytes);
        return _split?.IsSent ?? true;
    }
}
