using Regatta.Protocol.Replication;
using Regatta.Replication.Feed;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Sites.Feed;

/// <summary>
/// A follower's subscription to one table on a stream: its changelog position and its flow-control credit. It runs no task or timer of its
/// own.
/// </summary>
/// <param name="markDue">Makes the stream's sender call <see cref="Next"/>.</param>
internal sealed class Subscription(ulong id, long credit, Action<Subscription> markDue)
{
    private const long NotTold = -1;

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
    private volatile SharedFeed? _feed;
    private volatile ServerError? _failure;
    private volatile bool _hasPassedBarrier;
    private volatile bool _hasCaughtUp;

    /// <summary>This subscription's entry in the stream's send queue, or null if it is not queued.</summary>
    public LinkedListNode<Subscription>? Place { get; set; }

    public bool IsClosed { get; private set; }

    public static FollowFailure Failure(ServerError error) => new() { Code = (uint)error.General, Message = error.Message };

    public void Open(Call call, ReplicateRequest from, TableFeeds gate, SharedFeeds feeds)
    {
        try
        {
            _position = FeedMessages.Position(from);
            if (_position.Incarnation is null)
                throw ServerError.Invalid("history_id (the deployment id) must be set in a Log.Follow request").ToException();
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
                return _hasPassedBarrier && _hasCaughtUp && Volatile.Read(ref _credit) > 0 ? Read(_feed!, mostBytes) : null;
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
        EncodedChanges read = feed.Read(_position, isFirst: _toldCompacted == NotTold, Volatile.Read(ref _granted));
        _check!(read.Item);
        if (read.Item is FeedItem.End && feed.Table.Group.Reader.Compacted == _toldCompacted)
            return null;
        if (read.Commands.Length > mostBytes)
        {
            throw new ServerException(
                ErrorKind.ResourceExhausted,
                $"revision {_position.Next} is too large to replicate ({read.Commands.Length} bytes; the limit is {mostBytes}); "
                    + "raise replication.max-recv-message-size-bytes at the follower site");
        }

        TableUpdate update = new()
        {
            Id = id,
            State = FeedMessages.State(TableFeeds.WithState(read.Item, feed.Table), hasHistory: true),
            Commands = read.Commands,
        };
        _position = _position with { Next = read.Next, Chain = read.Chain };
        _toldCompacted = (long)update.State.Compacted;
        Interlocked.Add(ref _credit, -update.CalculateSize());
        if (read.Next <= (long)update.State.LeaderIndex)
            Wake();
        else
            Interlocked.Exchange(ref _unpin, null)?.Invoke();
        return update;
    }
}
