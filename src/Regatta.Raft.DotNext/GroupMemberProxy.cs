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
internal sealed partial class GroupMemberProxy(long groupId, long nodeId, IPeer? peer, MemberContext context)
    : IRaftClusterMember, IDisposable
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

    /// <summary>Depends only on the node id, so that a recorded vote stays valid if the node's address changes.</summary>
    public ClusterMemberId Id { get; } = ToMemberId(nodeId);

    public EndPoint EndPoint { get; } = new DnsEndPoint($"node-{nodeId}", 1);

    public bool IsRemote => peer is not null;

    public bool IsLeader => ReferenceEquals(context.GetLeader(), this);

    public ClusterMemberStatus Status =>
        peer is null or { IsConnected: true } ? ClusterMemberStatus.Available : ClusterMemberStatus.Unavailable;

    ref IRaftClusterMember.ReplicationState IRaftClusterMember.State => ref _replication;

    public static ClusterMemberId ToMemberId(long nodeId)
    {
        Span<byte> bytes = stackalloc byte[ClusterMemberId.Size];
        bytes.Clear();
        BinaryPrimitives.WriteInt64LittleEndian(bytes, nodeId);
        return new ClusterMemberId(bytes);
    }

    public static long ToNodeId(in ClusterMemberId id)
    {
        Span<byte> bytes = stackalloc byte[ClusterMemberId.Size];
        id.Format(bytes);
        return BinaryPrimitives.ReadInt64LittleEndian(bytes);
    }

    public ValueTask<IReadOnlyDictionary<string, string>> GetMetadataAsync(bool refresh, CancellationToken token) => new(NoMetadata);

    public async Task<Result<bool>> VoteAsync(long term, long lastLogIndex, long lastLogTerm, CancellationToken token)
    {
        VoteRequest request = new(term, lastLogIndex, lastLogTerm, context.IsTransfer());
        (long remoteTerm, long vote) = await RequestVoteAsync(
            context.Votes, PeerMethod.Vote, request, (term, 1), static vote => vote == 1, token).ConfigureAwait(false);
        return new Result<bool> { Term = remoteTerm, Value = vote == 1 };
    }

    public async Task<Result<PreVoteResult>> PreVoteAsync(long term, long lastLogIndex, long lastLogTerm, CancellationToken token)
    {
        const long Accepted = (long)PreVoteResult.Accepted;
        if (!context.MayAskForVote(nodeId) || (!context.IsTransfer() && context.ShouldDeferElection()))
            return new Result<PreVoteResult> { Term = term, Value = PreVoteResult.RejectedByFollower };
        VoteRequest request = new(term + 1, lastLogIndex, lastLogTerm, context.IsTransfer());
        (long remoteTerm, long vote) = await RequestVoteAsync(context.PreVotes, PeerMethod.PreVote, request, (term, Accepted),
            static vote => vote == Accepted, token).ConfigureAwait(false);
        if (remoteTerm > request.Term)
            context.OnHigherTerm(nodeId, remoteTerm);
        return new Result<PreVoteResult> { Term = remoteTerm, Value = (PreVoteResult)vote };
    }

    /// <summary>Tells the member to fetch a snapshot. The message carries no data; the member downloads the files itself.</summary>
    public async Task<Result<HeartbeatResult>> InstallSnapshotAsync(
        long term, IRaftLogEntry snapshot, long snapshotIndex, IDataTransferObject configuration, long configurationVersion,
        CancellationToken token)
    {
        Volatile.Write(ref _lastAppendAt, context.Time.GetTimestamp());
        byte[] request = RaftMessages.Encode(new SnapshotNotice(term, snapshotIndex, snapshot.Term));
        AppendReply reply = ClampTerm(RaftMessages.DecodeAppendReply(
            await CallWithDeadlineAsync(GetAvailablePeer(), PeerMethod.InstallSnapshot, request, token).ConfigureAwait(false)), term);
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

    /// <summary>Not used. Leadership is transferred with <see cref="IConsensus.TransferLeadershipAsync"/> instead.</summary>
    public Task<bool> ResignAsync(CancellationToken token) => Task.FromResult(false);

    public ValueTask CancelPendingRequestsAsync() => default;

    public void Dispose() => Interlocked.Exchange(ref _reusableDeadline, null)?.Dispose();

    private async Task<(long Term, long Vote)> RequestVoteAsync(
        CurrentVoteTally tallies, PeerMethod method, VoteRequest request, (long Term, long Vote) localVote, Func<long, bool> isGranted,
        CancellationToken token)
    {
        VoteTally tally = tallies.Register(nodeId);
        (long Term, long Vote) reply = localVote;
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
                    await CallAsync(peer, method, RaftMessages.Encode(request), deadline.Token, token).ConfigureAwait(false));
                reply.Term = TermBound.Clamp(reply.Term, request.Term);
            }
        }
        catch (Exception e) when (e is MemberUnavailableException or InvalidDataException)
        {
            tally.RecordVote(isGranted: false);
            throw e as MemberUnavailableException ?? new MemberUnavailableException(this, innerException: e);
        }

        tally.RecordVote(isGranted(reply.Vote));
        return reply;
    }

    /// <summary>Caps the term in a reply, so that one corrupt message cannot raise this node's term without limit.</summary>
    /// <param name="term">The term in which this node is the leader.</param>
    private static AppendReply ClampTerm(in AppendReply reply, long term) => reply with { Term = TermBound.Clamp(reply.Term, term) };

    private IPeer GetPeer() => peer ?? throw new InvalidOperationException($"Node {nodeId} was about to send a Raft message to itself.");

    /// <param name="token">The caller's token, used only to distinguish cancellation by the caller from a timeout.</param>
    private async Task<ReadOnlyMemory<byte>> CallAsync(
        IPeer target, PeerMethod method, byte[] request, CancellationToken deadline, CancellationToken token)
    {
        try
        {
            return await target.CallAsync(groupId, method, request, deadline).ConfigureAwait(false);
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

/// <param name="MemberCount">Members of the group, this node included.</param>
/// <param name="IsTransfer">Returns true while this node runs an election that the leader requested (leadership transfer).</param>
/// <param name="RequestAppendBroadcast">
/// Called when a follower's reply shows that it still lacks entries; starts another AppendEntries broadcast.
/// </param>
internal sealed record MemberContext(
    DotNextLogAdapter Log, int MemberCount, Func<GroupMemberProxy?> GetLeader, Func<bool> IsTransfer, Action RequestAppendBroadcast,
    GroupOptions Options, TimeProvider Time)
{
    /// <summary>The trace of Raft events, or null if tracing is off.</summary>
    public RaftEventTrace? Trace { get; init; }

    public Func<bool> ShouldDeferElection { get; init; } = static () => false;

    /// <summary>Takes a member's node id. Without its pre-vote, no election begins that depends on it.</summary>
    public Func<long, bool> MayAskForVote { get; init; } = static _ => true;

    /// <summary>Called when a member reports a higher term than this node's. The arguments are the member's node id and its term.</summary>
    public Action<long, long> OnHigherTerm { get; init; } = static (_, _) => { };

    public CurrentVoteTally PreVotes { get; } = new(MemberCount);

    public CurrentVoteTally Votes { get; } = new(MemberCount);
}
