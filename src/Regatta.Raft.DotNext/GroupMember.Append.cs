using DotNext.IO.Log;
using DotNext.Net.Cluster;
using DotNext.Net.Cluster.Consensus.Raft;
using Regatta.Transport;

namespace Regatta.Raft.DotNext;

// The leader's side of AppendEntries: sends entries to this member, and retries with earlier ones if it refuses them.
internal sealed partial class GroupMember
{
    /// <summary>
    /// How many times one broadcast retries a refused AppendEntries with earlier entries. The next broadcast continues where it stopped.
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
    /// Whether the member needs a heartbeat. It does unless a request is in flight, or was sent within the last eighth of a heartbeat
    /// interval. The window is short because skipping a heartbeat leaves the member waiting for another full interval.
    /// </summary>
    /// <param name="now">The current timestamp.</param>
    public bool IsDue(long now) =>
        Volatile.Read(ref _underWay) == 0
            && context.Time.GetElapsedTime(Volatile.Read(ref _toldAt), now) >= context.Options.HeartbeatInterval / 8;

    /// <summary>
    /// Sends AppendEntries to the member, and retries at once with earlier entries if it refuses. DotNext would retry only after all
    /// members have answered or timed out. Since a new leader's first message is always refused, one unresponsive member of three would
    /// then block commits until it times out.
    /// </summary>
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
        // Start another broadcast at once. Otherwise a lagging member would catch up by only one batch, or one retry, per heartbeat.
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
        // Take the cached deadline atomically, because requests from an ending term and from the next one can overlap.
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
    /// Downgrades a successful reply if it must not count towards a commit. That applies if the batch does not end with an entry of the
    /// current term (Raft, section 5.4.2). It also applies to a truncated batch in a group of more than three: DotNext commits the median
    /// index of the replies so far, which a majority might not have.
    /// </summary>
    private HeartbeatResult Counted(HeartbeatResult result, bool isShort, bool isOfThisTerm) =>
        result == HeartbeatResult.ReplicatedWithLeaderTerm && ((isShort && context.MembersCount > 3) || !isOfThisTerm)
            ? HeartbeatResult.Replicated
            : result;

    /// <summary>A follower's reply to one AppendEntries, with what the leader must know about the request to count the reply.</summary>
    /// <param name="IsShort">The request carried only part of the entries that DotNext asked for, because of the size limit.</param>
    /// <param name="LastTerm">Term of the request's last entry; its prevLogTerm if it had no entries.</param>
    private readonly record struct Appended(AppendReply Reply, bool IsShort, long LastTerm)
    {
        public bool IsRefused(long term) => Reply.Result == HeartbeatResult.Rejected && Reply.Term <= term;
    }

    /// <summary>
    /// Caches a follower's latest successful AppendEntries reply. The leader uses it to answer DotNext's queued empty requests locally,
    /// because sending them would put a slow follower even further behind.
    /// </summary>
    /// <remarks>
    /// A reply is cached only if its request ended with an entry of the leader's term. It can be reused for any broadcast whose last index
    /// is below <c>Last</c>. Such a broadcast began before the request was sent, so the reply confirms both its entries and the leadership.
    /// </remarks>
    private sealed record Acknowledgement(long Term, long Last, Result<ReplicationStatus> Answer)
    {
        public bool Answers(long term, long previous, EntryBatch broadcast) =>
            term == Term && previous == Last && broadcast.Count == 0 && broadcast.End < Last;
    }

    /// <summary>
    /// A log reader that sends a follower the entries that it lacks. It sends nothing if the follower needs a snapshot, or if the term has
    /// changed, because the log may then hold another leader's entries.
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
