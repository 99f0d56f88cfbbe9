using System.Buffers.Binary;
using System.Net;
using DotNext.IO;
using DotNext.Net.Cluster;
using DotNext.Net.Cluster.Consensus.Raft;
using Regatta.Core;
using Regatta.Raft.Core;
using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;
using Regatta.Transport;

namespace Regatta.Raft.DotNext;

/// <summary>
/// DotNext's proxy for one member of a Raft group. It sends Raft requests to a remote member with a deadline, and reports a failed call as
/// "unavailable". The local member grants its own vote and is never sent anything.
/// </summary>
/// <param name="peer">The connection to the member's node; null for the local member.</param>
internal sealed partial class GroupMember(long groupId, long nodeId, IPeer? peer, MemberContext context) : IRaftClusterMember, IDisposable
{
    private static readonly IReadOnlyDictionary<string, string> NoMetadata = new Dictionary<string, string>();

    private IRaftClusterMember.ReplicationState _replication;

    /// <summary>Never raised. Regatta's transport reports connection changes itself.</summary>
    public event Action<ClusterMemberStatusChangedEventArgs>? MemberStatusChanged
    {
        add { }
        remove { }
    }

    public long NodeId => nodeId;

    /// <summary>
    /// The member's DotNext id. It depends only on the node id, so that a recorded vote stays valid if the node's address changes.
    /// </summary>
    public ClusterMemberId Id { get; } = IdOf(nodeId);

    public EndPoint EndPoint { get; } = new DnsEndPoint($"node-{nodeId}", 1);

    public bool IsRemote => peer is not null;

    public bool IsLeader => ReferenceEquals(context.Leader(), this);

    public ClusterMemberStatus Status =>
        peer is null or { IsConnected: true } ? ClusterMemberStatus.Available : ClusterMemberStatus.Unavailable;

    ref IRaftClusterMember.ReplicationState IRaftClusterMember.State => ref _replication;

    public static ClusterMemberId IdOf(long nodeId)
    {
        Span<byte> bytes = stackalloc byte[ClusterMemberId.Size];
        bytes.Clear();
        BinaryPrimitives.WriteInt64LittleEndian(bytes, nodeId);
        return new ClusterMemberId(bytes);
    }

    public static long NodeOf(in ClusterMemberId id)
    {
        Span<byte> bytes = stackalloc byte[ClusterMemberId.Size];
        id.Format(bytes);
        return BinaryPrimitives.ReadInt64LittleEndian(bytes);
    }

    public ValueTask<IReadOnlyDictionary<string, string>> GetMetadataAsync(bool refresh, CancellationToken token) => new(NoMetadata);

    public async Task<Result<bool>> VoteAsync(long term, long lastLogIndex, long lastLogTerm, CancellationToken token)
    {
        VoteRequest question = new(term, lastLogIndex, lastLogTerm, context.IsTransfer());
        (long theirs, long answer) = await AskAsync(
            context.Votes, PeerMethod.Vote, question, (term, 1), static answer => answer == 1, token).ConfigureAwait(false);
        return new Result<bool> { Term = theirs, Value = answer == 1 };
    }

    public async Task<Result<PreVoteResult>> PreVoteAsync(long term, long lastLogIndex, long lastLogTerm, CancellationToken token)
    {
        const long Accepted = (long)PreVoteResult.Accepted;
        if (!context.IsTransfer() && context.DefersElection())
            return new Result<PreVoteResult> { Term = term, Value = PreVoteResult.RejectedByFollower };
        VoteRequest question = new(term + 1, lastLogIndex, lastLogTerm, context.IsTransfer());
        (long theirs, long answer) = await AskAsync(context.PreVotes, PeerMethod.PreVote, question, (term, Accepted),
            static answer => answer == Accepted, token).ConfigureAwait(false);
        if (theirs > question.Term)
            context.HeardOfTerm(nodeId, theirs);
        return new Result<PreVoteResult> { Term = theirs, Value = (PreVoteResult)answer };
    }

    /// <summary>Tells the member to fetch a snapshot. The message carries no data; the member downloads the files itself.</summary>
    public async Task<Result<HeartbeatResult>> InstallSnapshotAsync(
        long term, IRaftLogEntry snapshot, long snapshotIndex, IDataTransferObject configuration, long configurationVersion,
        CancellationToken token)
    {
        Volatile.Write(ref _askedAt, context.Time.GetTimestamp());
        byte[] request = RaftMessages.Encode(new SnapshotNotice(term, snapshotIndex, snapshot.Term));
        AppendReply reply = Bounded(RaftMessages.DecodeAppendReply(
            await TellAsync(Present(), PeerMethod.InstallSnapshot, request, token).ConfigureAwait(false)), term);
        // The reply must not count towards a commit, because the member has only the snapshot, not the entries being replicated.
        HeartbeatResult result = reply.Result == HeartbeatResult.ReplicatedWithLeaderTerm ? HeartbeatResult.Replicated : reply.Result;
        return new Result<HeartbeatResult> { Term = reply.Term, Value = result };
    }

    /// <summary>
    /// Not supported, because DotNext's read barrier for followers does not confirm leadership with a quorum. Followers use
    /// <see cref="PeerMethod.ReadIndex"/> instead.
    /// </summary>
    public Task<long?> SynchronizeAsync(long commitIndex, CancellationToken token) =>
        throw new NotSupportedException("Followers read by ReadIndex.");

    /// <summary>Not used. Leadership is transferred with <see cref="IConsensus.HandOverAsync"/> instead.</summary>
    public Task<bool> ResignAsync(CancellationToken token) => Task.FromResult(false);

    public ValueTask CancelPendingRequestsAsync() => default;

    public void Dispose() => Interlocked.Exchange(ref _deadline, null)?.Dispose();

    private async Task<(long Term, long Answer)> AskAsync(
        VoteTallies tallies, PeerMethod method, VoteRequest question, (long Term, long Answer) own, Func<long, bool> isFor,
        CancellationToken token)
    {
        VoteTally tally = tallies.Ask(nodeId);
        (long Term, long Answer) reply = own;
        try
        {
            if (peer is not null)
            {
                // Use a short timeout for a member that has been silent, so that waiting for it does not make the whole election time out.
                // If the member has recovered, it will answer quickly anyway.
                TimeSpan timeout = peer.TimeSinceLastMessage < context.Options.ElectionTimeout / 2
                    ? context.Options.VoteTimeout
                    : context.Options.HeartbeatInterval;
                using TimeLimit deadline = new(timeout, context.Time, token, tally.Decided);
                reply = RaftMessages.DecodeVoteReply(
                    await CallAsync(peer, method, RaftMessages.Encode(question), deadline.Token, token).ConfigureAwait(false));
                reply.Term = TermBound.Of(reply.Term, question.Term);
            }
        }
        catch (Exception e) when (e is MemberUnavailableException or InvalidDataException)
        {
            tally.Count(isFor: false);
            throw e as MemberUnavailableException ?? new MemberUnavailableException(this, innerException: e);
        }

        tally.Count(isFor(reply.Answer));
        return reply;
    }

    /// <summary>Caps the term in a reply, so that one corrupt message cannot raise this node's term without limit.</summary>
    /// <param name="term">The term in which this node is the leader.</param>
    private static AppendReply Bounded(in AppendReply reply, long term) => reply with { Term = TermBound.Of(reply.Term, term) };

    private IPeer Other() => peer ?? throw new InvalidOperationException($"Node {nodeId} was about to send a Raft message to itself.");

    /// <summary>Sends a request to the member, and reports a failure or timeout as <c>MemberUnavailableException</c>.</summary>
    /// <param name="token">The caller's token, used only to distinguish cancellation by the caller from a timeout.</param>
    private async Task<ReadOnlyMemory<byte>> CallAsync(
        IPeer other, PeerMethod method, byte[] request, CancellationToken deadline, CancellationToken token)
    {
        try
        {
            return await other.CallAsync(groupId, method, request, deadline).ConfigureAwait(false);
        }
        catch (OperationCanceledException) when (token.IsCancellationRequested)
        {
            throw new OperationCanceledException(token);
        }
        catch (Exception e) when (e is PeerUnavailableException or PeerCallException or OperationCanceledException or InvalidDataException)
        {
            throw new MemberUnavailableException(this, innerException: e);
        }
    }
}

/// <summary>
/// The log, options, vote tallies and callbacks of one Raft group, shared by all its <c>GroupMember</c> proxies on this node.
/// </summary>
/// <param name="Log">The group's log on this node.</param>
/// <param name="MembersCount">Members of the group, this node included.</param>
/// <param name="IsTransfer">Returns true while this node runs an election that the leader requested (leadership transfer).</param>
/// <param name="Lags">Called when a follower's reply shows that it still lacks entries; starts another AppendEntries broadcast.</param>
internal sealed record MemberContext(
    GroupLog Log, int MembersCount, Func<GroupMember?> Leader, Func<bool> IsTransfer, Action Lags, GroupOptions Options, TimeProvider Time)
{
    /// <summary>The trace of Raft events, or null if tracing is off.</summary>
    public GroupTrace? Trace { get; init; }

    /// <summary>Called before this node starts an election. If it returns true, the election is postponed.</summary>
    public Func<bool> DefersElection { get; init; } = static () => false;

    /// <summary>Called when a member reports a higher term than this node's. The arguments are the member's node id and its term.</summary>
    public Action<long, long> HeardOfTerm { get; init; } = static (_, _) => { };

    public VoteTallies PreVotes { get; } = new(MembersCount);

    public VoteTallies Votes { get; } = new(MembersCount);
}
