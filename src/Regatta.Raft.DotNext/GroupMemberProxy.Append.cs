using DotNext.IO.Log;
using DotNext.Net.Cluster;
using DotNext.Net.Cluster.Consensus.Raft;
using Regatta.Transport;

namespace Regatta.Raft.DotNext;

// The leader's side of AppendEntries: sends entries to this member, and retries with earlier ones if it refuses them.
internal sealed partial class GroupMemberProxy
{
    /// <summary>
    /// The maximum number of immediate retries after a follower refuses an AppendEntries. Each retry starts earlier in the log. If all are
    /// refused, the leader's next broadcast continues the search.
    /// </summary>
    private const int MaxBacktrackSteps = 16;

    private AppendDeadline? _reusableDeadline;
    private bool _wasUnresponsive;
    private CachedAppendAck? _cachedAck;
    private long _lastAppendAt;
    private long _lastSentAt;
    private int _inFlightCount;

    public FollowerContact Contact { get; } = new();

    /// <summary>The timestamp of DotNext's last AppendEntries to this member, or 0 if there was none.</summary>
    public long LastAppendAt => Volatile.Read(ref _lastAppendAt);

    /// <summary>
    /// The heartbeat is skipped if another request is in flight, or was sent within the last eighth of a heartbeat interval. This window is
    /// short because, after a skip, the member waits a full interval for the next heartbeat.
    /// </summary>
    public bool IsHeartbeatDue(long now) =>
        Volatile.Read(ref _inFlightCount) == 0
            && context.Time.GetElapsedTime(Volatile.Read(ref _lastSentAt), now) >= context.Options.HeartbeatInterval / 8;

    /// <summary>If the member refuses, retries at once from an earlier point in the log.</summary>
    /// <remarks>
    /// DotNext itself retries only after all members have answered or timed out. With DotNext, a new leader's first AppendEntries is always
    /// refused. So without our retry, one unresponsive member of three would block a new leader's commits until its request timed out.
    /// </remarks>
    public async Task<Result<ReplicationStatus>> AppendEntriesAsync<TEntry, TList>(
        long term, TList entries, long prevLogIndex, long prevLogTerm, long commitIndex, CancellationToken token)
        where TEntry : IRaftLogEntry
        where TList : IReadOnlyList<TEntry>
    {
        Volatile.Write(ref _lastAppendAt, context.Time.GetTimestamp());
        if (Volatile.Read(ref _cachedAck) is { } ack && entries is EntryBatch batch && ack.Covers(term, prevLogIndex, batch))
            return ack.Reply;
        AppendOutcome outcome = await SendAsync<TEntry, TList>(term, entries, prevLogIndex, prevLogTerm, commitIndex, token)
            .ConfigureAwait(false);
        bool isPartial = outcome.IsPartial;
        if (outcome.IsRefused(term))
            outcome = await BacktrackAsync(term, prevLogIndex, prevLogIndex + entries.Count, commitIndex, outcome, token)
                .ConfigureAwait(false);
        AppendReply reply = outcome.Reply;
        // Handle a higher term here, because DotNext ignores replies once it has a majority. Otherwise a slow member with a higher term
        // would reject this leader forever.
        if (reply.Term > term)
            context.OnHigherTerm(nodeId, reply.Term);
        // If the member still lacks entries, start another broadcast at once. Otherwise each step of its catch-up would have to wait for
        // the next heartbeat.
        if (reply.Term <= term && (isPartial || reply.Result == HeartbeatResult.Rejected))
            context.RequestAppendBroadcast();
        ReplicationStatus status =
            new() { Result = AdjustResult(reply.Result, isPartial, outcome.LastTerm == term), LastIndex = reply.LastIndex };
        Result<ReplicationStatus> result = new() { Term = reply.Term, Value = status };
        if (status.Result == HeartbeatResult.ReplicatedWithLeaderTerm)
            context.Trace?.RecordAckReceived(groupId, term, nodeId, prevLogIndex + entries.Count);
        Volatile.Write(ref _cachedAck, status.Result == HeartbeatResult.ReplicatedWithLeaderTerm
            ? new CachedAppendAck(term, prevLogIndex + entries.Count, result)
            : null);
        return result;
    }

    /// <summary>
    /// Retries a refused AppendEntries, starting earlier in the log each time, to find where the member's log matches ours.
    /// </summary>
    /// <returns>
    /// A successful reply if the member now has all entries up to <paramref name="end"/>; otherwise a refusal with the index from which
    /// DotNext should continue.
    /// </returns>
    private async Task<AppendOutcome> BacktrackAsync(
        long term, long prevIndex, long end, long commit, AppendOutcome refusal, CancellationToken token)
    {
        for (int step = 0; step < MaxBacktrackSteps && prevIndex > 0; step++)
        {
            prevIndex = Math.Min(prevIndex - 1, refusal.Reply.LastIndex);
            long prevTerm = 0;
            if (prevIndex != 0)
                prevTerm = await context.Log.ReadEntriesAsync(TermReader.Instance, prevIndex, prevIndex, token).ConfigureAwait(false);
            EntrySender sender = new(this, context.Log, term, prevIndex, prevTerm, commit);
            if (await context.Log.ReadEntriesAsync(sender, prevIndex + 1, end, token).ConfigureAwait(false) is not { } outcome)
                return refusal;
            if (!outcome.IsRefused(term))
                return outcome.IsPartial ? outcome with { Reply = outcome.Reply with { Result = HeartbeatResult.Rejected } } : outcome;
            refusal = outcome with { Reply = outcome.Reply with { LastIndex = Math.Min(outcome.Reply.LastIndex, prevIndex - 1) } };
        }

        return refusal;
    }

    private async Task<AppendOutcome> SendAsync<TEntry, TList>(
        long term, TList entries, long prevIndex, long prevTerm, long commit, CancellationToken token)
        where TEntry : IRaftLogEntry
        where TList : IReadOnlyList<TEntry>
    {
        // Check the connection before encoding the entries.
        IPeer target = GetAvailablePeer();
        byte[] request = RaftMessages.EncodeAppend<TEntry, TList>(term, entries, prevIndex, prevTerm, commit);
        long sentAt = context.Time.GetTimestamp();
        AppendReply reply = ClampTerm(
            RaftMessages.DecodeAppendReply(await CallWithDeadlineAsync(target, PeerMethod.Append, request, token).ConfigureAwait(false)),
            term);
        if (reply.Term == term)
            Contact.Record(term, sentAt);
        return new AppendOutcome(reply, entries is EntryBatch { IsPartial: true }, entries.Count > 0 ? entries[^1].Term : prevTerm);
    }

    /// <summary>
    /// Throws while the member is unresponsive, because DotNext would otherwise build up a queue of requests and send them one by one.
    /// </summary>
    /// <exception cref="MemberUnavailableException">The member is not connected, or has stopped answering.</exception>
    private IPeer GetAvailablePeer()
    {
        IPeer target = GetPeer();
        if (target.IsConnected && !(Volatile.Read(ref _wasUnresponsive) && IsUnresponsive(target)))
            return target;
        throw new MemberUnavailableException(this);
    }

    private async Task<ReadOnlyMemory<byte>> CallWithDeadlineAsync(IPeer target, PeerMethod method, byte[] request, CancellationToken token)
    {
        Volatile.Write(ref _lastSentAt, context.Time.GetTimestamp());
        // Take exclusive ownership of the reusable deadline object, because a request from the previous term can still be running
        // concurrently.
        AppendDeadline deadline = Interlocked.Exchange(ref _reusableDeadline, null)
            ?? new AppendDeadline(target, context.Options, context.Time);
        Interlocked.Increment(ref _inFlightCount);
        try
        {
            return await CallAsync(target, method, request, deadline.Begin(token), token).ConfigureAwait(false);
        }
        finally
        {
            Interlocked.Decrement(ref _inFlightCount);
            Volatile.Write(ref _wasUnresponsive, IsUnresponsive(target));
            AppendDeadline? toDispose = deadline.TryStopForReuse() ? Interlocked.Exchange(ref _reusableDeadline, deadline) : deadline;
            toDispose?.Dispose();
        }
    }

    private bool IsUnresponsive(IPeer target) => target.TimeSinceLastMessage >= AppendDeadline.GetIdleTimeout(context.Options);

    /// <summary>
    /// DotNext counts only <c>ReplicatedWithLeaderTerm</c> towards a commit, so this method changes it to <c>Replicated</c> when counting
    /// it would be unsafe.
    /// </summary>
    /// <remarks>
    /// There are two unsafe cases. In the first, the request did not end with an entry of the current term (Raft paper, section 5.4.2). In
    /// the second, the size limit cut the request short and the group has more than three members. DotNext commits the median index of the
    /// replies received so far, and a majority might not have reached that index.
    /// </remarks>
    private HeartbeatResult AdjustResult(HeartbeatResult result, bool isPartial, bool isCurrentTerm)
    {
        if (result == HeartbeatResult.ReplicatedWithLeaderTerm && ((isPartial && context.MemberCount > 3) || !isCurrentTerm))
            return HeartbeatResult.Replicated;
        return result;
    }

    /// <param name="IsPartial">Whether the size limit kept the request from carrying all the entries that DotNext wanted to send.</param>
    /// <param name="LastTerm">The term of the request's last entry, or its prevLogTerm if it had no entries.</param>
    private readonly record struct AppendOutcome(AppendReply Reply, bool IsPartial, long LastTerm)
    {
        public bool IsRefused(long term) => Reply.Result == HeartbeatResult.Rejected && Reply.Term <= term;
    }

    /// <summary>
    /// A cached copy of a follower's latest successful AppendEntries reply, which acknowledged the log up to <c>LastIndex</c>.
    /// </summary>
    /// <remarks>
    /// <para>
    /// Each time DotNext broadcasts AppendEntries, it queues another request for a slow follower. Once one request has delivered all
    /// pending entries, the requests behind it are empty. Sending them would only delay the follower further, so the leader completes them
    /// with the cached reply.
    /// </para>
    /// <para>
    /// This is safe for a broadcast whose last index is below <c>LastIndex</c>. That broadcast began before the acknowledged request was
    /// sent, so the reply confirms both the broadcast's entries and our leadership. A reply is cached only if its request ended with an
    /// entry of the leader's term.
    /// </para>
    /// </remarks>
    private sealed record CachedAppendAck(long Term, long LastIndex, Result<ReplicationStatus> Reply)
    {
        public bool Covers(long term, long prevIndex, EntryBatch broadcast) =>
            term == Term && prevIndex == LastIndex && broadcast.Count == 0 && broadcast.RequestedEnd < LastIndex;
    }

    /// <summary>
    /// A callback for log reads that sends the entries read to a follower that lacks them. It sends nothing if the entries have been
    /// compacted. It also sends nothing if the term has changed, because the log may then hold another leader's entries.
    /// </summary>
    private sealed class EntrySender(GroupMemberProxy member, DotNextLogAdapter log, long term, long prevIndex, long prevTerm, long commit)
        : ILogEntryConsumer<IRaftLogEntry, AppendOutcome?>
    {
        public async ValueTask<AppendOutcome?> ReadAsync<TEntry, TList>(TList entries, long? snapshotIndex, CancellationToken token)
            where TEntry : notnull, IRaftLogEntry
            where TList : notnull, IReadOnlyList<TEntry>
        {
            if (snapshotIndex is null && log.Entries.Term == term)
                return await member.SendAsync<TEntry, TList>(term, entries, prevIndex, prevTerm, commit, token).ConfigureAwait(false);
            return null;
        }
    }

    private sealed class TermReader : ILogEntryConsumer<IRaftLogEntry, long>
    {
        public static readonly TermReader Instance = new();

        public bool LogEntryMetadataOnly => true;

        public ValueTask<long> ReadAsync<TEntry, TList>(TList entries, long? snapshotIndex, CancellationToken token)
            where TEntry : notnull, IRaftLogEntry
            where TList : notnull, IReadOnlyList<TEntry> => new(entries[0].Term);
    }
}
