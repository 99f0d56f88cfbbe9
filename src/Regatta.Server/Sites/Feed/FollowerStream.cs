using System.Collections.Concurrent;
using System.Threading.Channels;
using Regatta.Protocol.Replication;
using Regatta.Server.Access;
using Regatta.Server.Calls;

namespace Regatta.Server.Sites.Feed;

/// <summary>
/// The state of one follower node's stream: its subscriptions, and which of them might have changes to send. Unsent changes are not
/// buffered, because they can be read from the changelog. Used by one receiving task and one sending task.
/// </summary>
internal sealed class FollowerStream(
    Call call, Authorizer access, AccessControl rules, TableFeeds gate, SharedFeeds feeds, SubscriptionLimit limit, TimeProvider time)
    : IDisposable
{
    /// <summary>
    /// A stream can have one subscription per table, plus this many. The extra ones allow for the catalogue and for subscriptions that are
    /// about to end.
    /// </summary>
    private const int SpareSubscriptions = 64;

    /// <summary>Updates of several tables are batched into one message until it reaches this size.</summary>
    private const int FullBytes = 64 << 10;

    private readonly Action _reauthorize = access.AuthorizeStream(call);
    private readonly string? _identity = call.Site?.Name;
    private readonly ConcurrentDictionary<ulong, Subscription> _subscriptions = new(concurrencyLevel: 1, capacity: 0);
    private readonly Channel<bool> _work = Channel.CreateBounded<bool>(1);
    private readonly SentWatermarks _sent = new();

    /// <summary>
    /// The subscriptions that might have something to send: the catalogue first, the others round-robin. Lock the list to access it.
    /// </summary>
    private readonly LinkedList<Subscription> _due = [];

    private ReceivedProbe? _probe;
    private (AccessPolicy? Policy, long Generation) _checked;
    private volatile uint _maxMessageBytes = uint.MaxValue;
    private bool _acceptsZstd;

    // Null if the follower sends no acknowledgements, as in version 1.0.0-rc.1.
    private volatile StreamPacer? _pacer;

    public bool HasDueTables => _due.Count > 0;

    public bool CanSend => HasDueTables && _pacer is not { Window.HasRoom: false };

    /// <summary>
    /// Processes a follower's request: adds and removes subscriptions, and adds flow-control credit. If the request also asks for freshness
    /// watermarks, the caller handles that part.
    /// </summary>
    public void Take(FollowRequest request)
    {
        if (request.MaxMessageBytes > 0)
            _maxMessageBytes = request.MaxMessageBytes;
        _acceptsZstd |= request.AcceptsZstd;
        if (request.HasAcknowledged)
        {
            (_pacer ??= new StreamPacer(call.Memory, time)).Acknowledge(request.Acknowledged);
            _work.Writer.TryWrite(true);
        }

        foreach (Subscribe wanted in request.Subscribe)
        {
            Subscription added = new(wanted.Id, wanted.Credit, _pacer, _acceptsZstd, MarkDue);
            if (_subscriptions.ContainsKey(wanted.Id))
                throw ServerError.Invalid(
                    $"cannot add subscription {wanted.Id}: that id is already in use on this stream").ToException();
            limit.Take(_identity);
            _subscriptions[wanted.Id] = added;
            // Limit the subscriptions to this node's number of tables, plus a margin. Fail only the excess subscription and not the whole
            // stream, because a follower can legitimately know more tables than this node.
            if (_subscriptions.Count > gate.TableCount + SpareSubscriptions)
                added.Fail(ServerError.Unavailable(
                    $"cannot replicate this table yet: the upstream node has only {gate.TableCount} tables, "
                        + "and the follower site has asked for many more. The upstream node may still be catching up; "
                        + "if this persists, check `regatta status` at the upstream site for missing tables"));
            else
                added.Open(call, wanted.From ?? new ReplicateRequest(), wanted.Received, gate, feeds);
        }

        foreach (Credit credit in request.Credits)
            _subscriptions.GetValueOrDefault(credit.Id)?.AddCredit(credit.Bytes);
        foreach (ulong id in request.Unsubscribe)
            Remove(id);
    }

    /// <summary>Schedules the answer to a probe (a request for watermarks), replacing any earlier probe that is still unanswered.</summary>
    public void Answer(ReceivedProbe probe)
    {
        Volatile.Write(ref _probe, probe);
        _work.Writer.TryWrite(true);
    }

    public ValueTask<bool> WaitForWorkAsync(CancellationToken ending)
    {
        if (_pacer is { Sender: { IsClosed: true } closed } pacer)
            pacer.EndTurn(closed);
        return CanSend ? ValueTask.FromResult(true) : _work.Reader.ReadAsync(ending);
    }

    /// <summary>
    /// Builds the reply to the follower's pending request for freshness watermarks. Returns null if no request is pending.
    /// </summary>
    /// <exception cref="ServerException">The follower site has lost the right to follow.</exception>
    public Watermarks? NextWatermarks()
    {
        _reauthorize();
        if (Interlocked.Exchange(ref _probe, null) is not { } probe)
            return null;
        AccessPolicy policy = rules.Policy;
        if (ReferenceEquals(policy, _checked.Policy) && probe.Round.Generation == _checked.Generation)
            return _sent.Changes(probe);

        // The rules or tables have changed. Recheck all subscriptions, so that idle ones also end if they are no longer allowed.
        _checked = (policy, probe.Round.Generation);
        foreach ((_, Subscription subscription) in _subscriptions)
            MarkDue(subscription);
        return _sent.Reselect(probe, access.TablesOf(call));
    }

    /// <summary>Adds pending table updates to the message. Stops when the message is full.</summary>
    public void AddUpdates(FollowResponse message)
    {
        int bytes = message.CalculateSize();
        int fullBytes = Math.Min(FullBytes, bytes + (_pacer?.Window.ChunkBytes ?? FullBytes));
        // The follower's message limit counts uncompressed bytes, and the pacer those on the link.
        long saved = 0;
        for (int left = _due.Count; left > 0 && bytes + saved < fullBytes && TakeDue() is { } subscription; left--)
        {
            if (subscription.Next(mostBytes: _maxMessageBytes - (2L * FullBytes)) is not { } update)
                continue;
            message.Updates.Add(update);
            bytes += update.CalculateSize();
            saved += LinkCompression.SavedBytes(update);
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

    private void MarkDue(Subscription subscription)
    {
        lock (_due)
        {
            if (subscription.Place is not null || subscription.IsClosed)
                return;
            subscription.Place = subscription.IsCatalogue ? _due.AddFirst(subscription) : _due.AddLast(subscription);
        }

        _work.Writer.TryWrite(true);
    }

    private Subscription? TakeDue()
    {
        lock (_due)
        {
            if (_due.First?.Value is not { } first)
                return null;
            _due.RemoveFirst();
            first.Place = null;
            return first;
        }
    }

    private void Remove(ulong id)
    {
        if (!_subscriptions.TryRemove(id, out Subscription? removed))
            return;
        limit.Release(_identity);
        removed.Close();
        lock (_due)
        {
            if (removed.Place is { } place)
                _due.Remove(place);
        }

        // The subscription may have had the turn, which only the sending task can pass on.
        _work.Writer.TryWrite(true);
    }
}
