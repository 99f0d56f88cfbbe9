using DotNext.IO.Log;
using DotNext.Net.Cluster;
using DotNext.Net.Cluster.Consensus.Raft;
using Regatta.Transport;

namespace Regatta.Raft.DotNext;

// The leader's side of AppendEntries: sends entries to this member, and retries with earlier ones if it refuses them.
internal sealed partial class GroupMember
{
    /// <summary>
    /// The maximum number of immediate retries after a follower refuses an AppendEntries. Each retry starts earlier in the log. If all are
    /// refused, the leader's next broadcast continues the search.
    /// </summary>
    private const int MaxStepsBack = 16;

    private AppendDeadline? _deadline;
    private bool _fellSilent;
    private Acknowledgement? _acknowledged;
    private long _askedAt;
    private long _toldAt;
    private int _underWay;

    /// <summary>Tracks when the member last confirmed this node as its leader.</summary>
    public FollowerContact Followed { get; } = new();

    /// <summary>The timestamp of DotNext's last AppendEntries to this member, or 0 if there was none.</summary>
    public long AskedAt => Volatile.Read(ref _askedAt);

    /// <summary>
    /// Whether to send the member a heartbeat now. The heartbeat is skipped if another request is in flight, or was sent within the last
    /// eighth of a heartbeat interval. This window is short because, after a skip, the member waits a full interval for the next heartbeat.
    /// </summary>
    /// <param name="now">The current timestamp.</param>
    public bool IsDue(long now) =>
        Volatile.Read(ref _underWay) == 0
            && context.Time.GetElapsedTime(Volatile.Read(ref _toldAt), now) >= context.Options.HeartbeatInterval / 8;

    /// <summary>Sends AppendEntries to the member. If the member refuses, retries at once from an earlier point in the log.</summary>
    /// <remarks>
    /// DotNext itself retries only after all members have answered or timed out. With DotNext, a new leader's first AppendEntries is always
    /// refused. So without our retry, one unresponsive member of three would block a new leader's commits until its request timed out.
    /// </remarks>
    public async Task<Result<ReplicationStatus>> AppendEntriesAsync<TEntry, TList>(
        long term, TList entries, long prevLogIndex, long prevLogTerm, long commitIndex, CancellationToken token)
        where TEntry : IRaftLogEntry
        where TList : IReadOnlyList<TEntry>
    {
        Volatile.Write(ref _askedAt, context.Time.GetTimestamp());
        if (Volatile.Read(ref _acknowledged) is { } known && entries is EntryBatch asked && known.Answers(term, prevLogIndex, asked))
            return known.Answer;
        Appended answer = await SendAsync<TEntry, TList>(term, entries, prevLogIndex, prevLogTerm, commitIndex, token)
            .ConfigureAwait(false);
        bool isShort = answer.IsShort;
        if (answer.IsRefused(term))
            answer = await StepBackAsync(term, prevLogIndex, prevLogIndex + entries.Count, commitIndex, answer, token)
                .ConfigureAwait(false);
        AppendReply reply = answer.Reply;
        // Handle a higher term here, because DotNext ignores replies once it has a majority. Otherwise a slow member with a higher term
        // would reject this leader forever.
        if (reply.Term > term)
            context.HeardOfTerm(nodeId, reply.Term);
        // If the member still lacks entries, start another broadcast at once. Otherwise each step of its catch-up would have to wait for
        // the next heartbeat.
        if (reply.Term <= term && (isShort || reply.Result == HeartbeatResult.Rejected))
            context.Lags();
        ReplicationStatus status = new() { Result = Counted(reply.Result, isShort, answer.LastTerm == term), LastIndex = reply.LastIndex };
        Result<ReplicationStatus> result = new() { Term = reply.Term, Value = status };
        if (status.Result == HeartbeatResult.ReplicatedWithLeaderTerm)
            context.Trace?.Counted(groupId, term, nodeId, prevLogIndex + entries.Count);
        Volatile.Write(ref _acknowledged, status.Result == HeartbeatResult.ReplicatedWithLeaderTerm
            ? new Acknowledgement(term, prevLogIndex + entries.Count, result)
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
    private async Task<Appended> StepBackAsync(long term, long previous, long end, long commit, Appended refusal, CancellationToken token)
    {
        for (int step = 0; step < MaxStepsBack && previous > 0; step++)
        {
            previous = Math.Min(previous - 1, refusal.Reply.LastIndex);
            long previousTerm =
                previous == 0 ? 0 : await context.Log.ReadEntriesAsync(TermOf.Instance, previous, previous, token).ConfigureAwait(false);
            Missing missing = new(this, context.Log, term, previous, previousTerm, commit);
            if (await context.Log.ReadEntriesAsync(missing, previous + 1, end, token).ConfigureAwait(false) is not { } answer)
                return refusal;
            if (!answer.IsRefused(term))
                return answer.IsShort ? answer with { Reply = answer.Reply with { Result = HeartbeatResult.Rejected } } : answer;
            refusal = answer with { Reply = answer.Reply with { LastIndex = Math.Min(answer.Reply.LastIndex, previous - 1) } };
        }

        return refusal;
    }

    private async Task<Appended> SendAsync<TEntry, TList>(
        long term, TList entries, long previous, long previousTerm, long commit, CancellationToken token)
        where TEntry : IRaftLogEntry
        where TList : IReadOnlyList<TEntry>
    {
        // Check the connection before encoding the entries.
        IPeer other = Present();
        byte[] request = RaftMessages.EncodeAppend<TEntry, TList>(term, entries, previous, previousTerm, commit);
        long sentAt = context.Time.GetTimestamp();
        AppendReply reply = Bounded(
            RaftMessages.DecodeAppendReply(await TellAsync(other, PeerMethod.Append, request, token).ConfigureAwait(false)), term);
        if (reply.Term == term)
            Followed.Note(term, sentAt);
        return new Appended(reply, entries is EntryBatch { IsShort: true }, entries.Count > 0 ? entries[^1].Term : previousTerm);
    }

    /// <summary>
    /// Returns the member's connection. Throws while the member is unresponsive, because DotNext would otherwise build up a queue of
    /// requests and send them one by one.
    /// </summary>
    /// <exception cref="MemberUnavailableException">The member is not connected, or has stopped answering.</exception>
    private IPeer Present()
    {
        IPeer other = Other();
        return other.IsConnected && !(Volatile.Read(ref _fellSilent) && IsSilent(other))
            ? other
            : throw new MemberUnavailableException(this);
    }

    /// <summary>Sends a leader's request to the member, with a deadline.</summary>
    private async Task<ReadOnlyMemory<byte>> TellAsync(IPeer other, PeerMethod method, byte[] request, CancellationToken token)
    {
        Volatile.Write(ref _toldAt, context.Time.GetTimestamp());
        // Take exclusive ownership of the reusable deadline object, because a request from the previous term can still be running
        // concurrently.
        AppendDeadline deadline = Interlocked.Exchange(ref _deadline, null) ?? new AppendDeadline(other, context.Options, context.Time);
        Interlocked.Increment(ref _underWay);
        try
        {
            return await CallAsync(other, method, request, deadline.Begin(token), token).ConfigureAwait(false);
        }
        finally
        {
            Interlocked.Decrement(ref _underWay);
            Volatile.Write(ref _fellSilent, IsSilent(other));
            AppendDeadline? spent = deadline.TryEnd() ? Interlocked.Exchange(ref _deadline, deadline) : deadline;
            spent?.Dispose();
        }
    }

    private bool IsSilent(IPeer other) => other.TimeSinceLastMessage >= AppendDeadline.Patience(context.Options);

    /// <summary>
    /// Returns the result to report to DotNext for a follower's reply. DotNext counts only <c>ReplicatedWithLeaderTerm</c> towards a
    /// commit, so this method changes it to <c>Replicated</c> when counting it would be unsafe.
    /// </summary>
    /// <remarks>
    /// There are two unsafe cases. In the first, the request did not end with an entry of the current term (Raft paper, section 5.4.2). In
    /// the second, the size limit cut the request short and the group has more than three members. DotNext commits the median index of the
    /// replies received so far, and a majority might not have reached that index.
    /// </remarks>
    private HeartbeatResult Counted(HeartbeatResult result, bool isShort, bool isOfThisTerm) =>
        result == HeartbeatResult.ReplicatedWithLeaderTerm && ((isShort && context.MembersCount > 3) || !isOfThisTerm)
            ? HeartbeatResult.Replicated
            : result;

    /// <summary>
    /// A follower's reply to one AppendEntries, plus the details of the request that decide whether the reply counts towards a commit.
    /// </summary>
    /// <param name="IsShort">Whether the size limit kept the request from carrying all the entries that DotNext wanted to send.</param>
    /// <param name="LastTerm">The term of the request's last entry, or its prevLogTerm if it had no entries.</param>
    private readonly record struct Appended(AppendReply Reply, bool IsShort, long LastTerm)
    {
        public bool IsRefused(long term) => Reply.Result == HeartbeatResult.Rejected && Reply.Term <= term;
    }

    /// <summary>
    /// A cached copy of a follower's latest successful AppendEntries reply, which acknowledged the log up to <c>Last</c>.
    /// </summary>
    /// <remarks>
    /// <para>
    /// Each time DotNext broadcasts AppendEntries, it queues another request for a slow follower. Once one request has delivered all
    /// pending entries, the requests behind it are empty. Sending them would only delay the follower further, so the leader completes them
    /// with the cached reply.
    /// </para>
    /// <para>
    /// This is safe for a broadcast whose last index is below <c>Last</c>. That broadcast began before the acknowledged request was sent,
    /// so the reply confirms both the broadcast's entries and our leadership. A reply is cached only if its request ended with an entry of
    /// the leader's term.
    /// </para>
    /// </remarks>
    private sealed record Acknowledgement(long Term, long Last, Result<ReplicationStatus> Answer)
    {
        public bool Answers(long term, long previous, EntryBatch broadcast) =>
            term == Term && previous == Last && broadcast.Count == 0 && broadcast.End < Last;
    }

    /// <summary>
    /// A callback for log reads that sends the entries read to a follower that lacks them. It sends nothing if the entries have been
    /// compacted. It also sends nothing if the term has changed, because the log may then hold another leader's entries.
    /// </summary>
    private sealed class Missing(GroupMember member, GroupLog log, long term, long previous, long previousTerm, long commit)
        : ILogEntryConsumer<IRaftLogEntry, Appended?>
    {
        public async ValueTask<Appended?> ReadAsync<TEntry, TList>(TList entries, long? snapshotIndex, CancellationToken token)
            where TEntry : notnull, IRaftLogEntry
            where TList : notnull, IReadOnlyList<TEntry> =>
            snapshotIndex is null && log.Entries.Term == term
                ? await member.SendAsync<TEntry, TList>(term, entries, previous, previousTerm, commit, token).ConfigureAwait(false)
                : null;
    }

    /// <summary>A log reader that returns only the term of the first entry.</summary>
    private sealed class TermOf : ILogEntryConsumer<IRaftLogEntry, long>
    {
        public static readonly TermOf Instance = new();

        public bool LogEntryMetadataOnly => true;

        public ValueTask<long> ReadAsync<TEntry, TList>(TList entries, long? snapshotIndex, CancellationToken token)
            where TEntry : notnull, IRaftLogEntry
            where TList : notnull, IReadOnlyList<TEntry> => new(entries[0].Term);
    }
}
