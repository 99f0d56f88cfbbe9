using System.Collections.Concurrent;
using System.Threading.Channels;
using Regatta.Protocol.Replication;
using Regatta.Server.Access;
using Regatta.Server.Calls;

namespace Regatta.Server.Replication.Feed;

/// <summary>
/// The state of one follower node's stream: its subscriptions, and which of them might have changes to send. Unsent changes are not
/// buffered, because they can be read from the changelog. Used by one receiving task and one sending task.
/// </summary>
internal sealed class FollowerStream(
    Call call, Authorizer access, AccessPolicyCache rules, ReplicationSource tableFeeds, SharedFeedRegistry feeds,
    SubscriptionMemoryLimit limit, TimeProvider time)
    : IDisposable
{
    /// <summary>
    /// A stream can have one subscription per table, plus this many. The extra ones allow for the catalogue and for subscriptions that are
    /// about to end.
    /// </summary>
    private const int MaxExtraSubscriptions = 64;

    private const int TargetMessageBytes = 64 << 10;

    private readonly Action _reauthorize = access.AuthorizeStream(call);
    private readonly string? _followerSiteName = call.CallingSite?.Name;
    private readonly ConcurrentDictionary<ulong, FollowerSubscription> _subscriptions = new(concurrencyLevel: 1, capacity: 0);
    private readonly Channel<bool> _wakeups = Channel.CreateBounded<bool>(1);
    private readonly WatermarkDeltaTracker _sentWatermarks = new();

    /// <summary>
    /// The subscriptions that might have something to send: the catalogue first, the others round-robin. Lock the list to access it.
    /// </summary>
    private readonly LinkedList<FollowerSubscription> _sendQueue = [];

    private ReceivedWatermarkProbe? _pendingWatermarkProbe;
    private (AccessPolicy? Policy, long Generation) _lastAccessCheck;
    private volatile uint _maxMessageBytes = uint.MaxValue;
    private bool _acceptsZstd;

    // Null if the follower sends no acknowledgements.
    private volatile StreamPacer? _pacer;

    public bool HasQueuedTables => _sendQueue.Count > 0;

    public bool HasSendableUpdates => HasQueuedTables && _pacer is not { Window.CanSend: false };

    /// <summary>
    /// Processes a follower's request: adds and removes subscriptions, and adds flow-control credit. If the request also asks for freshness
    /// watermarks, the caller handles that part.
    /// </summary>
    public void HandleRequest(FollowRequest request)
    {
        if (request.MaxMessageBytes > 0)
            _maxMessageBytes = request.MaxMessageBytes;
        _acceptsZstd |= request.AcceptsZstd;
        if (request.HasAcknowledged)
        {
            (_pacer ??= new StreamPacer(call.ReplyMemory, time)).Acknowledge(request.Acknowledged);
            _wakeups.Writer.TryWrite(true);
        }

        foreach (Subscribe subscribe in request.Subscribe)
        {
            FollowerSubscription subscription = new(subscribe.Id, subscribe.Credit, _pacer, _acceptsZstd, Enqueue);
            if (_subscriptions.ContainsKey(subscribe.Id))
                throw ServerError.Invalid(
                    $"cannot add subscription {subscribe.Id}: that id is already in use on this stream").ToException();
            limit.Acquire(_followerSiteName);
            _subscriptions[subscribe.Id] = subscription;
            // Limit the subscriptions to this node's number of tables, plus a margin. Fail only the excess subscription and not the whole
            // stream, because a follower can legitimately know more tables than this node.
            if (_subscriptions.Count > tableFeeds.TableCount + MaxExtraSubscriptions)
                subscription.Fail(ServerError.Unavailable(
                    $"cannot replicate this table yet: the upstream node has only {tableFeeds.TableCount} tables, "
                        + "and the follower site has asked for many more. The upstream node may still be catching up; "
                        + "if this persists, check `regatta status` at the upstream site for missing tables"));
            else
                subscription.Open(call, subscribe.From ?? new ReplicateRequest(), subscribe.Received, tableFeeds, feeds);
        }

        foreach (Credit credit in request.Credits)
            _subscriptions.GetValueOrDefault(credit.Id)?.AddCredit(credit.Bytes);
        foreach (ulong id in request.Unsubscribe)
            Remove(id);
    }

    /// <summary>Replaces any earlier probe that is still unanswered.</summary>
    public void SetPendingProbe(ReceivedWatermarkProbe probe)
    {
        Volatile.Write(ref _pendingWatermarkProbe, probe);
        _wakeups.Writer.TryWrite(true);
    }

    public ValueTask<bool> WaitForWorkAsync(CancellationToken cancellationToken)
    {
        if (_pacer is { CurrentLargeBatchSender: { IsClosed: true } closed } pacer)
            pacer.EndTurn(closed);
        return HasSendableUpdates ? ValueTask.FromResult(true) : _wakeups.Reader.ReadAsync(cancellationToken);
    }

    /// <summary>Returns null if no probe is pending.</summary>
    /// <exception cref="ServerException">The follower site has lost the right to follow.</exception>
    public Watermarks? NextWatermarks()
    {
        _reauthorize();
        if (Interlocked.Exchange(ref _pendingWatermarkProbe, null) is not { } probe)
            return null;
        AccessPolicy policy = rules.Policy;
        if (ReferenceEquals(policy, _lastAccessCheck.Policy) && probe.Round.TableSetGeneration == _lastAccessCheck.Generation)
            return _sentWatermarks.NextDelta(probe);

        // The rules or tables have changed. Recheck all subscriptions, so that idle ones also end if they are no longer allowed.
        _lastAccessCheck = (policy, probe.Round.TableSetGeneration);
        foreach ((_, FollowerSubscription subscription) in _subscriptions)
            Enqueue(subscription);
        return _sentWatermarks.ReselectTables(probe, access.GetReplicableTableFilter(call));
    }

    public void AddUpdates(FollowResponse message)
    {
        int bytes = message.CalculateSize();
        int targetBytes = Math.Min(TargetMessageBytes, bytes + (_pacer?.Window.ChunkBytes ?? TargetMessageBytes));
        // The follower's message limit counts uncompressed bytes, and the pacer those on the link.
        long savedBytes = 0;
        for (int remaining = _sendQueue.Count; remaining > 0 && bytes + savedBytes < targetBytes && TryDequeue() is { } subscription;
            remaining--)
        {
            if (subscription.NextUpdate(maxBytes: _maxMessageBytes - (2L * TargetMessageBytes)) is not { } update)
                continue;
            message.Updates.Add(update);
            bytes += update.CalculateSize();
            savedBytes += LinkCompression.SavedBytes(update);
            if (update.State is not { ErrorResponse: null })
                Remove(update.Id);
        }

        if (message.Updates.Count > 0)
            _pacer?.RecordSend(message, bytes);
    }

    public void Dispose()
    {
        foreach ((ulong id, _) in _subscriptions)
            Remove(id);
    }

    private void Enqueue(FollowerSubscription subscription)
    {
        lock (_sendQueue)
        {
            if (subscription.SendQueueNode is not null || subscription.IsClosed)
                return;
            subscription.SendQueueNode = subscription.IsCatalogue ? _sendQueue.AddFirst(subscription) : _sendQueue.AddLast(subscription);
        }

        _wakeups.Writer.TryWrite(true);
    }

    private FollowerSubscription? TryDequeue()
    {
        lock (_sendQueue)
        {
            if (_sendQueue.First?.Value is not { } first)
                return null;
            _sendQueue.RemoveFirst();
            first.SendQueueNode = null;
            return first;
        }
    }

    private void Remove(ulong id)
    {
        if (!_subscriptions.TryRemove(id, out FollowerSubscription? removed))
            return;
        limit.Release(_followerSiteName);
        removed.Close();
        lock (_sendQueue)
        {
            if (removed.SendQueueNode is { } queueNode)
                _sendQueue.Remove(queueNode);
        }

        // The subscription may have had the turn, which only the sending task can pass on.
        _wakeups.Writer.TryWrite(true);
    }
}
