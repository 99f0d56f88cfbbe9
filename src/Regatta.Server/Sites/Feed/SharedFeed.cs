using Google.Protobuf;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Replication.Feed;
using Regatta.Server.Catalogue;
using Regatta.Tables;

namespace Regatta.Server.Sites.Feed;

/// <summary>
/// Does the work that all subscriptions to one table can share: running read barriers, waiting for the next revision, and encoding changes.
/// Its two background tasks end when no subscription needs them, or when the table's Raft group stops. Thread-safe.
/// </summary>
internal sealed partial class SharedFeed(ServedTable table, RecentChanges recent, int batchBytes, TimeProvider time, ILogger logger)
{
    private static readonly TimeSpan BarrierTimeout = TimeSpan.FromSeconds(5);

    private readonly ChangeFeed _changes = new(table.Group, table.Incarnation, batchBytes, time);
    private readonly ByteString _name = ByteString.CopyFromUtf8(table.Name);
    private readonly Lock _gate = new();
    private readonly Lock _reading = new();
    private readonly HashSet<Subscription> _subscriptions = [];
    private readonly HashSet<Subscription> _joining = [];
    private Task? _barriers;
    private long _compacted;
    private Waiter? _waiter;

    public ServedTable Table => table;

    public void Join(Subscription subscription)
    {
        lock (_gate)
        {
            Notice();
            _subscriptions.Add(subscription);
            _joining.Add(subscription);
            _barriers ??= Task.Run(PassBarriersAsync);
            if (_waiter is null)
            {
                Waiter waiter = _waiter = new Waiter { Revision = table.Group.Reader.Revision };
                _ = Task.Run(() => WaitAsync(waiter));
            }
        }
    }

    public void Leave(Subscription subscription)
    {
        lock (_gate)
        {
            _subscriptions.Remove(subscription);
            _joining.Remove(subscription);
        }
    }

    /// <summary>
    /// Wakes all subscriptions if the changelog was compacted, and fails them if a snapshot has lowered the table's revision. Neither event
    /// adds a revision, so a subscription that is waiting for one would not notice.
    /// </summary>
    public void Notice()
    {
        lock (_gate)
        {
            ITableReader reader = table.Group.Reader;
            if (reader.Revision < _waiter?.Revision)
                FailAll();
            if (reader.Compacted is var compacted && compacted != _compacted)
                WakeAll();
            _compacted = compacted;
        }
    }

    /// <summary>Reads a batch of changes from the given position, encoded for sending to a follower.</summary>
    /// <param name="isFirst">Whether this is the subscription's first read. If so, the position is validated against the table.</param>
    /// <param name="wantedBytes">The follower's limit on the batch size. At least one revision is returned, even if it is larger.</param>
    public EncodedChanges Read(FeedPosition position, bool isFirst, long wantedBytes, bool acceptsZstd)
    {
        bool mayCompress = acceptsZstd && !TableFeeds.HoldsCredentials(_name);
        int bytes = (int)Math.Clamp(wantedBytes, 1, batchBytes);
        if (isFirst && _changes.Refusal(position) is { } refusal)
            return new EncodedChanges(refusal, ByteString.Empty, position.Next, position.Chain);
        lock (_reading)
        {
            if (recent.Find(position, mayCompress) is { } known && (bytes == batchBytes || known.UncompressedBytes <= bytes)
                && IsInHistory(known))
                return known;
            FeedPosition after = position;
            FeedItem item = _changes.TryRead(ref after, bytes) ?? throw ServerError.TableClosed.ToException();
            if (item is not FeedItem.Commands commands)
                return new EncodedChanges(item, ByteString.Empty, after.Next, after.Chain);
            ByteString encoded = FeedMessages.Commands(_name, table.Incarnation, commands, hasHistory: true).ToByteString();
            EncodedChanges read = new(commands with { Items = [] }, encoded, after.Next, after.Chain);
            if (mayCompress)
                read = read.Compress();
            if (_subscriptions.Count > 1 && (bytes == batchBytes || commands.BytesBehind == 0))
                recent.Add(position, mayCompress, read);
            return read;
        }
    }

    /// <summary>
    /// Converts an exception to the error that ends a subscription. Null if the exception is unexpected, which indicates a bug.
    /// </summary>
    public ServerError? ErrorOf(Exception e)
    {
        if (ServerError.OfStorage(e) is not { } unreadable)
            return e is TableClosedException ? ServerError.TableClosed : (e as ServerException)?.Error;
        LogUnreadable(e, table.Name);
        return unreadable;
    }

    // Checks that cached changes are still valid: a snapshot with a different history might have replaced the table since.
    private bool IsInHistory(EncodedChanges known) => known.Next - 1 <= table.Group.Reader.Revision
        && table.Group.Reader.ReadChain(known.Next - 1) is { Found: true } here && here.Chain == known.Chain;

    /// <summary>
    /// Runs a read barrier and then starts the new subscriptions. Without the barrier, this node might lag behind the follower that it
    /// serves. Subscriptions that arrive while a barrier is running share the next one.
    /// </summary>
    private async Task PassBarriersAsync()
    {
        while (TakeJoining() is { Length: > 0 } joined)
        {
            ServerError? failure = await BarrierAsync();
            Array.ForEach(joined, failure is null ? static one => one.Start() : one => one.Fail(failure));
        }
    }

    private async Task<ServerError?> BarrierAsync()
    {
        using TimeLimit limit = new(BarrierTimeout, time);
        try
        {
            BarrierOutcome outcome = await table.Group.ReadBarrierAsync(limit.Token);
            return outcome.Succeeded ? null : limit.Token.IsCancellationRequested || outcome.Reason is null
                ? ServerError.NoLeader
                : ServerError.Unavailable(outcome.Reason);
        }
        catch (Exception e)
        {
            return ServerError.Unavailable(e.Message);
        }
    }

    private Subscription[] TakeJoining()
    {
        lock (_gate)
        {
            Subscription[] joined = [.. _joining];
            _joining.Clear();
            if (joined.Length == 0)
                _barriers = null;
            return joined;
        }
    }

    private async Task WaitAsync(Waiter waiter)
    {
        while (true)
        {
            Task next = NextRevisionAsync();
            await next.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            lock (_gate)
            {
                if (_waiter == waiter && (!next.IsCompletedSuccessfully || _subscriptions.Count == 0))
                    FailAll();
                if (_waiter != waiter)
                    return;
                waiter.Revision = table.Group.Reader.Revision;
                WakeAll();
            }
        }

        async Task NextRevisionAsync() => await table.Group.WaitForRevisionAsync(waiter.Revision + 1, CancellationToken.None);
    }

    private void WakeAll()
    {
        foreach (Subscription subscription in _subscriptions)
            subscription.Wake();
    }

    private void FailAll()
    {
        _waiter = null;
        foreach (Subscription subscription in _subscriptions)
            subscription.Fail(ServerError.TableClosed);
    }

    [LoggerMessage(LogLevel.Error, "Changelog of table {Table} cannot be read for a follower site. Check the disk")]
    private partial void LogUnreadable(Exception e, string table);

    /// <summary>
    /// The state of the background task that waits for the table to advance past <see cref="Revision"/>. The task exits if this object is
    /// no longer the current <c>_waiter</c>.
    /// </summary>
    private sealed class Waiter
    {
        public long Revision { get; set; }
    }
}
