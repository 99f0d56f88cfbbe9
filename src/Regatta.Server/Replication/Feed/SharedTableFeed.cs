using Google.Protobuf;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Replication.Feed;
using Regatta.Server.Catalogue;
using Regatta.Tables;

namespace Regatta.Server.Replication.Feed;

/// <summary>
/// Does the work that all subscriptions to one table can share: running read barriers, waiting for the next revision, and encoding changes.
/// Its two background tasks end when no subscription needs them, or when the table's Raft group stops. Thread-safe.
/// </summary>
internal sealed partial class SharedTableFeed(ServedTable table, ChangeBatchCache cache, int batchBytes, TimeProvider time, ILogger logger)
{
    private static readonly TimeSpan ReadBarrierTimeout = TimeSpan.FromSeconds(5);

    private readonly ChangeFeed _changeFeed = new(table.Group, table.Incarnation, batchBytes, time);
    private readonly ByteString _tableName = ByteString.CopyFromUtf8(table.Name);
    private readonly Lock _gate = new();
    private readonly Lock _readLock = new();
    private readonly HashSet<FollowerSubscription> _subscriptions = [];
    private readonly HashSet<FollowerSubscription> _awaitingBarrier = [];
    private Task? _barrierLoop;
    private long _compactedRevision;
    private RevisionWaiter? _revisionWaiter;

    public ServedTable Table => table;

    public void Subscribe(FollowerSubscription subscription)
    {
        lock (_gate)
        {
            CheckForCompactionOrRollback();
            _subscriptions.Add(subscription);
            _awaitingBarrier.Add(subscription);
            _barrierLoop ??= Task.Run(RunBarriersAsync);
            if (_revisionWaiter is null)
            {
                RevisionWaiter waiter = _revisionWaiter = new RevisionWaiter { LastSeenRevision = table.Group.Reader.Revision };
                _ = Task.Run(() => WatchRevisionsAsync(waiter));
            }
        }
    }

    public void Unsubscribe(FollowerSubscription subscription)
    {
        lock (_gate)
        {
            _subscriptions.Remove(subscription);
            _awaitingBarrier.Remove(subscription);
        }
    }

    /// <summary>
    /// Wakes all subscriptions if the changelog was compacted, and fails them if a snapshot has lowered the table's revision. Neither event
    /// adds a revision, so a subscription that is waiting for one would not notice.
    /// </summary>
    public void CheckForCompactionOrRollback()
    {
        lock (_gate)
        {
            ITableReader reader = table.Group.Reader;
            if (reader.Revision < _revisionWaiter?.LastSeenRevision)
                FailAll();
            long compacted = reader.CompactRevision;
            if (compacted != _compactedRevision)
                WakeAll();
            _compactedRevision = compacted;
        }
    }

    /// <param name="isFirst">Whether this is the subscription's first read. If so, the position is validated against the table.</param>
    /// <param name="maxBytes">The follower's limit on the batch size. At least one revision is returned, even if it is larger.</param>
    /// <param name="maxMessageBytes">What the follower can receive. If the next revision is larger, the follower needs a snapshot.</param>
    public EncodedChanges Read(FeedPosition position, bool isFirst, long maxBytes, long maxMessageBytes, bool acceptsZstd)
    {
        // Half of the limit leaves room for the encoding, so that a batch of small revisions fits.
        EncodedChanges batch = ReadBatch(position, isFirst, Math.Min(maxBytes, maxMessageBytes / 2), maxMessageBytes, acceptsZstd);
        if (batch.UncompressedBytes <= maxMessageBytes)
            return batch;
        FeedItem.UseSnapshot useSnapshot = new() { BytesBehind = batch.ItemWithoutChanges.BytesBehind + batch.UncompressedBytes };
        return new EncodedChanges(useSnapshot, ByteString.Empty, position.NextRevision, position.Chain);
    }

    private EncodedChanges ReadBatch(FeedPosition position, bool isFirst, long maxBytes, long maxMessageBytes, bool acceptsZstd)
    {
        bool mayCompress = acceptsZstd && !ReplicationSource.HoldsCredentials(_tableName);
        int bytes = (int)Math.Clamp(maxBytes, 1, batchBytes);
        if (isFirst && _changeFeed.ValidatePosition(position) is { } refusal)
            return new EncodedChanges(refusal, ByteString.Empty, position.NextRevision, position.Chain);
        lock (_readLock)
        {
            if (cache.Find(position, mayCompress) is { } cached && (bytes == batchBytes || cached.UncompressedBytes <= bytes)
                && IsInHistory(cached))
                return cached;
            FeedPosition nextPosition = position;
            FeedItem item = _changeFeed.TryRead(ref nextPosition, bytes, maxMessageBytes) ?? throw ServerError.TableClosed.ToException();
            if (item is not FeedItem.Commands commands)
                return new EncodedChanges(item, ByteString.Empty, nextPosition.NextRevision, nextPosition.Chain);
            ByteString encoded =
                ReplicationFeedMessages.ToCommandsResponse(_tableName, table.Incarnation, commands, includeHistory: true).ToByteString();
            EncodedChanges batch = new(commands with { Items = [] }, encoded, nextPosition.NextRevision, nextPosition.Chain);
            if (mayCompress)
                batch = batch.Compress();
            if (_subscriptions.Count > 1 && (bytes == batchBytes || commands.BytesBehind == 0))
                cache.Add(position, mayCompress, batch);
            return batch;
        }
    }

    /// <summary>
    /// Converts an exception to the error that ends a subscription. Null if the exception is unexpected, which indicates a bug.
    /// </summary>
    public ServerError? ErrorOf(Exception e)
    {
        if (ServerError.FromStorageException(e) is not { } storageError)
            return e is TableClosedException ? ServerError.TableClosed : (e as ServerException)?.Error;
        LogUnreadable(e, table.Name);
        return storageError;
    }

    // Checks that cached changes are still valid: a snapshot with a different history might have replaced the table since.
    private bool IsInHistory(EncodedChanges cached) => cached.NextRevision - 1 <= table.Group.Reader.Revision
        && table.Group.Reader.ReadChainHash(cached.NextRevision - 1) is { Found: true } local && local.Chain == cached.Chain;

    /// <summary>
    /// Runs a read barrier and then starts the new subscriptions. Without the barrier, this node might lag behind the follower that it
    /// serves. Subscriptions that arrive while a barrier is running share the next one.
    /// </summary>
    private async Task RunBarriersAsync()
    {
        while (TakeAwaitingBarrier() is { Length: > 0 } subscriptions)
        {
            ServerError? failure = await BarrierAsync();
            Array.ForEach(
                subscriptions, failure is null ? static subscription => subscription.Start() : subscription => subscription.Fail(failure));
        }
    }

    private async Task<ServerError?> BarrierAsync()
    {
        using TimeLimit limit = new(ReadBarrierTimeout, time);
        try
        {
            BarrierOutcome outcome = await table.Group.ReadBarrierAsync(limit.Token);
            if (outcome.Succeeded)
                return null;
            if (limit.Token.IsCancellationRequested || outcome.Reason is null)
                return ServerError.NoLeader;
            return ServerError.Unavailable(outcome.Reason);
        }
        catch (Exception e)
        {
            return ServerError.Unavailable(e.Message);
        }
    }

    private FollowerSubscription[] TakeAwaitingBarrier()
    {
        lock (_gate)
        {
            FollowerSubscription[] subscriptions = [.. _awaitingBarrier];
            _awaitingBarrier.Clear();
            if (subscriptions.Length == 0)
                _barrierLoop = null;
            return subscriptions;
        }
    }

    private async Task WatchRevisionsAsync(RevisionWaiter waiter)
    {
        while (true)
        {
            Task next = WaitForNextRevisionAsync();
            await next.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            lock (_gate)
            {
                if (_revisionWaiter == waiter && (!next.IsCompletedSuccessfully || _subscriptions.Count == 0))
                    FailAll();
                if (_revisionWaiter != waiter)
                    return;
                waiter.LastSeenRevision = table.Group.Reader.Revision;
                WakeAll();
            }
        }

        async Task WaitForNextRevisionAsync() =>
            await table.Group.WaitForRevisionAsync(waiter.LastSeenRevision + 1, CancellationToken.None);
    }

    private void WakeAll()
    {
        foreach (FollowerSubscription subscription in _subscriptions)
            subscription.Wake();
    }

    private void FailAll()
    {
        _revisionWaiter = null;
        foreach (FollowerSubscription subscription in _subscriptions)
            subscription.Fail(ServerError.TableClosed);
    }

    [LoggerMessage(LogLevel.Error, "Changelog of table {Table} cannot be read for a follower site. Check the disk")]
    private partial void LogUnreadable(Exception e, string table);

    /// <summary>The waiting task exits if this object is no longer the current <c>_revisionWaiter</c>.</summary>
    private sealed class RevisionWaiter
    {
        public long LastSeenRevision { get; set; }
    }
}
