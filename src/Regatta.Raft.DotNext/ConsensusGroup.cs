using System.Diagnostics.CodeAnalysis;
using System.Runtime.CompilerServices;
using DotNext.Diagnostics;
using DotNext.Net.Cluster.Consensus.Raft;
using Microsoft.Extensions.Logging;
using Regatta.Raft.Core;
using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;

namespace Regatta.Raft.DotNext;

/// <summary>DotNext handles elections, replication and commits; Regatta supplies the log and the transport.</summary>
internal sealed class ConsensusGroup : RaftCluster<GroupMemberProxy>
{
    private static readonly TimeSpan CampaignDelay = TimeSpan.FromMilliseconds(10);
    private static readonly TimeSpan CampaignAttemptTimeout = TimeSpan.FromMilliseconds(500);

    // A timestamp in the distant past. We cannot use zero: timestamps count from boot, so zero is recent on a machine that has just
    // started.
    private static readonly Timestamp DistantPast = Unsafe.BitCast<long, Timestamp>(long.MinValue / 16);

    private readonly GroupMemberProxy[] _members;
    private readonly EntryLog _entryLog;
    private readonly TimeProvider _time;
    private readonly GroupOptions _options;
    private readonly ILogger _logger;
    private volatile int _isCampaigning;
    private long _broadcastRequestedAt;

    [SetsRequiredMembers]
    public ConsensusGroup(DotNextLogAdapter log, EngineContext node, GroupReplica replica, ILogger logger)
        : base(new Configuration(node.Options, node.Members.IsPreferredLeader(replica.GroupId)))
    {
        AuditTrail = log;
        LastLeaderContact(this) = DistantPast;
        MemberContext context = new(
            log, node.Members.Ids.Length, () => Leader, () => _isCampaigning != 0, BroadcastAppendEntries, node.Options, node.Time)
        {
            Trace = log.Entries.Trace,
            ShouldDeferElection = replica.ShouldDeferElection,
            MayAskForVote = node.Members.MayAskForVote,
            OnHigherTerm = (node, term) => _ = OnHigherTermAsync(node, term),
        };
        _members = [.. node.Members.Ids.Select(id => new GroupMemberProxy(replica.GroupId, id, node.Members.GetPeer(id), context))];
        _entryLog = log.Entries;
        _time = node.Time;
        _options = node.Options;
        _logger = logger;
    }

    /// <summary>The leader's node id, or 0 if no leader is known.</summary>
    public long LeaderNodeId => Leader?.NodeId ?? 0;

    /// <summary>Whether this node is the leader and has applied all entries that were in its log when it was elected.</summary>
    /// <exception cref="System.Diagnostics.UnreachableException">The group is broken and must be restarted.</exception>
    public bool IsLeader => !LeadershipToken.IsCancellationRequested;

    protected override ILogger Logger => _logger;

    /// <summary>
    /// Starts the group, normally as a follower in the term stored on disk. If this node is the only member, it becomes leader at once in a
    /// new term. The new term ensures that entries written before and after a restart never share an index and term.
    /// </summary>
    public override async Task StartAsync(CancellationToken token = default)
    {
        ConfigurationChangeScope scope = await ChangeConfigurationAsync(token).ConfigureAwait(false);
        await using (scope.ConfigureAwait(false))
        {
            foreach (GroupMemberProxy member in _members)
                scope.MarkAsAdded(member);
        }

        if (_members is [var soleMember])
        {
            long term = await AuditTrail.IncrementTermAsync(soleMember.Id, token).ConfigureAwait(false);
            _entryLog.Trace?.RecordElected(_entryLog.Group, term);
        }

        await base.StartAsync(token).ConfigureAwait(false);
        StartFollowing();
    }

    public async ValueTask<byte[]> OnVoteAsync(long from, VoteRequest vote, CancellationToken token)
    {
        ForgetLeader(vote.IsTransfer);
        if (IsTermTooFarAhead(vote.Term))
            return RaftMessages.EncodeVoteReply(await RaiseTermByMaxStepAsync(from, token).ConfigureAwait(false), 0);
        Result<bool> reply = await VoteAsync(GroupMemberProxy.ToMemberId(from), vote.Term, vote.LastIndex, vote.LastTerm, 0, token)
            .ConfigureAwait(false);
        return RaftMessages.EncodeVoteReply(reply.Term, reply.Value ? 1 : 0);
    }

    public async ValueTask<byte[]> OnPreVoteAsync(long from, VoteRequest vote, CancellationToken token)
    {
        if (vote.IsTransfer && vote.Term > _entryLog.Term && _entryLog.IsUpToDate(vote.LastIndex, vote.LastTerm))
            return RaftMessages.EncodeVoteReply(_entryLog.Term, (long)PreVoteResult.Accepted);
        ForgetLeader(force: false);
        Result<PreVoteResult> reply =
            await PreVoteAsync(GroupMemberProxy.ToMemberId(from), vote.Term, vote.LastIndex, vote.LastTerm, 0, token)
                .ConfigureAwait(false);
        return RaftMessages.EncodeVoteReply(reply.Term, (long)reply.Value);
    }

    public async ValueTask<AppendReply> OnAppendAsync(long from, AppendRequest request, CancellationToken token)
    {
        if (IsTermTooFarAhead(request.Term))
        {
            ForgetLeader(force: true);
            return new AppendReply(
                await RaiseTermByMaxStepAsync(from, token).ConfigureAwait(false), HeartbeatResult.Rejected, _entryLog.LastIndex);
        }

        request = SkipCompacted(request);
        Result<ReplicationStatus> reply = await AppendEntriesAsync(
            GroupMemberProxy.ToMemberId(from), request.Term, new ReceivedEntries(request.Entries), request.PreviousIndex,
            request.PreviousTerm, request.LeaderCommitIndex, 0, token).ConfigureAwait(false);
        // DotNext's reply carries this node's term from before the request, which may be out of date. If the request succeeded, this node
        // has adopted the leader's term, so reply with that term instead.
        if (reply.Value.Result is HeartbeatResult.Replicated or HeartbeatResult.ReplicatedWithLeaderTerm)
        {
            long matchIndex = request.PreviousIndex + request.Entries.Length;
            _entryLog.Trace?.RecordAckSent(_entryLog.Group, request.Term, matchIndex);
            await _entryLog.OnMatchedAsync(request.Term, matchIndex).ConfigureAwait(false);
            return new AppendReply(request.Term, reply.Value.Result, reply.Value.LastIndex);
        }

        return new AppendReply(reply.Term, reply.Value.Result, reply.Value.LastIndex);
    }

    /// <summary>Starts an election immediately, because the current leader has asked this node to take over.</summary>
    /// <returns>True if this node became the leader in time.</returns>
    public async Task<bool> CampaignAsync(TimeSpan timeout, CancellationToken token)
    {
        // Allow only one campaign at a time. A campaign temporarily shortens the election timeout, and a concurrent one would restore the
        // wrong value.
        if (Interlocked.Exchange(ref _isCampaigning, 1) != 0)
            return IsLeader;
        long startedAt = _time.GetTimestamp();
        try
        {
            while (true)
            {
                await StartElectionAsync(token).ConfigureAwait(false);
                long attemptedAt = _time.GetTimestamp();
                while (!IsLeader && _time.GetElapsedTime(attemptedAt) < CampaignAttemptTimeout)
                    await Task.Delay(CampaignDelay, _time, token).ConfigureAwait(false);
                if (IsLeader || _time.GetElapsedTime(startedAt) >= timeout)
                    return IsLeader;
            }
        }
        finally
        {
            _isCampaigning = 0;
        }
    }

    /// <summary>The timestamp of DotNext's last AppendEntries broadcast, or 0 if there was none.</summary>
    public long LastBroadcastAt => _members.Max(static member => member.LastAppendAt);

    /// <summary>Starts an AppendEntries broadcast now, or right after the running one. Does nothing on a follower.</summary>
    public void BroadcastAppendEntries()
    {
        if (Leader is not { IsRemote: false })
            return;
        RecordBroadcastRequest();
        _ = BroadcastAsync();
    }

    /// <summary>
    /// Starts an AppendEntries broadcast if entries are uncommitted, no quorum has answered recently, or the broadcast interval has
    /// elapsed. Otherwise, the cheaper batched heartbeats are enough.
    /// </summary>
    /// <returns>
    /// True if this node is an idle, healthy leader, so the caller should send heartbeats. A leader whose replication is stuck returns
    /// false, so that its followers time out and replace it.
    /// </returns>
    /// <exception cref="System.Diagnostics.UnreachableException">The group is broken and must be restarted.</exception>
    public bool TickLeader(long now)
    {
        long? quorumContact = GetLastQuorumContact();
        if (!IsLeader && Leader is not { IsRemote: false })
            return false;
        long broadcastAt = LastBroadcastAt;
        long requestedAt = Volatile.Read(ref _broadcastRequestedAt);
        bool isStuck = requestedAt > broadcastAt && _time.GetElapsedTime(requestedAt, now) >= _options.ElectionTimeout;
        bool hasQuorum = quorumContact is { } contact && _time.GetElapsedTime(contact, now) < _options.ElectionTimeout;
        bool isIdle = hasQuorum && _entryLog.CommitIndex == _entryLog.LastIndex;
        // If we asked DotNext for a broadcast and none has started since, ask again. DotNext can miss a request that arrives just as
        // another broadcast begins.
        if (!isIdle || requestedAt > broadcastAt || _time.GetElapsedTime(broadcastAt, now) >= _options.IdleAppendInterval)
            BroadcastAppendEntries();
        return isIdle && !isStuck;
    }

    public bool IsHeartbeatDue(long node, long now) => GetMember(node).IsHeartbeatDue(now);

    /// <summary>
    /// DotNext does not see heartbeat replies. So if the follower refused the heartbeat, this starts an AppendEntries broadcast to let
    /// DotNext discover the follower's state.
    /// </summary>
    /// <param name="term">The term in which this node sent the heartbeat.</param>
    public void OnHeartbeatReply(long node, long term, HeartbeatReply reply, long sentAt)
    {
        if (reply.Term == term)
            GetMember(node).Contact.Record(term, sentAt);
        if (reply.Term > term)
            // The follower is in a higher term, so this node must step down and adopt that term.
            _ = OnHigherTermAsync(node, TermBound.Clamp(reply.Term, term));
        else if (reply is { Term: > 0, IsAccepted: false })
            BroadcastAppendEntries();
    }

    /// <summary>
    /// Confirms that this node is still the leader, by starting a new AppendEntries broadcast and waiting for a majority to acknowledge it.
    /// </summary>
    /// <remarks>
    /// DotNext's <c>ForceReplicationAsync</c> has a race: it can return without waiting if it is called just as a broadcast begins. We
    /// therefore call it again whenever it completes synchronously.
    /// </remarks>
    /// <exception cref="NotLeaderException">This node is not the leader, or lost its leadership while waiting.</exception>
    public ValueTask ConfirmLeadershipAsync(CancellationToken token) => WaitForBroadcastAsync(() =>
    {
        RecordBroadcastRequest();
        return ForceReplicationAsync(token);
    });

    /// <summary>
    /// Returns the latest time at which a majority is known to have accepted this node as leader. For each follower, it uses the send time
    /// of the last message that the follower answered.
    /// </summary>
    /// <remarks>
    /// No newer leader can have been elected before the returned time. So a commit index read after this call includes every entry
    /// committed before that time.
    /// </remarks>
    /// <returns>A timestamp, or null if this node is not the leader or no majority has answered yet.</returns>
    /// <exception cref="System.Diagnostics.UnreachableException">The group is broken and must be restarted.</exception>
    public long? GetLastQuorumContact()
    {
        long now = _time.GetTimestamp();
        long term = _entryLog.Term;
        Span<long> contacts = stackalloc long[_members.Length];
        for (int i = 0; i < _members.Length; i++)
            contacts[i] = _members[i].IsRemote ? _members[i].Contact.GetContactTimeInTerm(term) ?? long.MinValue : now;
        contacts.Sort();
        long contact = contacts[(_members.Length - 1) / 2];
        return contact > long.MinValue && IsLeader ? contact : null;
    }

    /// <summary>
    /// A race in DotNext can make <c>wait</c> return without waiting, so it is called again whenever it completes synchronously.
    /// </summary>
    internal static async ValueTask WaitForBroadcastAsync(Func<ValueTask> wait)
    {
        bool hasWaited = false;
        while (!hasWaited)
        {
            ValueTask broadcast = wait();
            hasWaited = !broadcast.IsCompletedSuccessfully;
            await broadcast.ConfigureAwait(false);
        }
    }

    /// <summary>
    /// Makes DotNext forget a leader that has been silent for the minimum election timeout, so that this node can vote (Raft dissertation,
    /// section 4.2.3).
    /// </summary>
    /// <remarks>
    /// By default, DotNext refuses to vote until this node's own randomized timeout expires. The first node to time out would therefore get
    /// no votes, even if it is the only one whose log is up to date.
    /// </remarks>
    /// <param name="force">True to forget the leader even if it is not silent, for example during a leadership transfer.</param>
    private void ForgetLeader(bool force)
    {
        if (force || LastLeaderContact(this).Elapsed >= _options.ElectionTimeout)
            LastLeaderContact(this) = DistantPast;
    }

    private bool IsTermTooFarAhead(long term) => TermBound.Clamp(term, _entryLog.Term) < term;

    /// <summary>
    /// Catches up with a sender whose term is too far ahead to adopt at once. Raises this node's term by <c>TermBound.MaxIncrease</c>, the
    /// maximum increase per message.
    /// </summary>
    /// <returns>This node's new term.</returns>
    private async ValueTask<long> RaiseTermByMaxStepAsync(long from, CancellationToken token)
    {
        await AdoptTermAsync(from, _entryLog.Term + TermBound.MaxIncrease, token).ConfigureAwait(false);
        return _entryLog.Term;
    }

    /// <summary>
    /// Adopts a higher term seen in a reply. DotNext fails to do this for pre-vote replies, and for replies that arrive after a majority
    /// has answered. Without this method, a candidate that is two terms behind would be refused forever, and so would a leader whose slow
    /// follower is in a higher term.
    /// </summary>
    private async Task OnHigherTermAsync(long from, long term)
    {
        try
        {
            ForgetLeader(force: true);
            await AdoptTermAsync(from, term, LifecycleToken).ConfigureAwait(false);
        }
        catch (Exception)
        {
            // Ignore the failure. If the node is stopping or its log has failed, the term no longer matters. Otherwise, the next reply
            // carries the higher term again and we retry.
        }
    }

    /// <summary>
    /// Makes DotNext adopt a higher term by passing it a fake vote request. The request's last log index and term are -1, so DotNext never
    /// grants the vote.
    /// </summary>
    private ValueTask<Result<bool>> AdoptTermAsync(long from, long term, CancellationToken token) =>
        VoteAsync(GroupMemberProxy.ToMemberId(from), term, lastLogIndex: -1, lastLogTerm: -1, 0, token);

    /// <summary>
    /// Records the time at which we asked DotNext for an AppendEntries broadcast, so that <c>TickLeader</c> can detect one that never
    /// starts. If an earlier request is still pending, its time is kept.
    /// </summary>
    private void RecordBroadcastRequest()
    {
        if (Volatile.Read(ref _broadcastRequestedAt) <= LastBroadcastAt)
            Volatile.Write(ref _broadcastRequestedAt, _time.GetTimestamp());
    }

    private GroupMemberProxy GetMember(long node) => Array.Find(_members, member => member.NodeId == node)
        ?? throw new ArgumentOutOfRangeException(nameof(node), node, "The node is not a member of this site.");

    private async Task BroadcastAsync()
    {
        try
        {
            await ForceReplicationAsync(LifecycleToken).ConfigureAwait(false);
        }
        catch (Exception)
        {
            // Safe to ignore: this node has lost its leadership or is stopping, and the next leader takes over replication.
        }
    }

    /// <summary>
    /// Removes from a request the entries that this node has already compacted. Their terms are no longer known, so DotNext would see a
    /// mismatch and refuse the request forever. This can happen when this node's snapshot is newer than the leader's.
    /// </summary>
    private AppendRequest SkipCompacted(in AppendRequest request)
    {
        (long snapshotIndex, long snapshotTerm) = _entryLog.Snapshot;
        if (request.PreviousIndex >= snapshotIndex)
            return request;
        int skipCount = (int)Math.Min(snapshotIndex - request.PreviousIndex, request.Entries.Length);
        // The snapshot's last entry becomes the request's previous entry. If the leader sent that entry, use the term that it sent, so that
        // DotNext can still detect a mismatch with our snapshot.
        long term = request.PreviousIndex + skipCount == snapshotIndex ? request.Entries[skipCount - 1].Term : snapshotTerm;
        return request with { PreviousIndex = snapshotIndex, PreviousTerm = term, Entries = request.Entries[skipCount..] };
    }

    /// <summary>
    /// Triggers an election. DotNext has no API for this, so we restart the follower state with an election timeout that expires before the
    /// next heartbeat.
    /// </summary>
    private async Task StartElectionAsync(CancellationToken token)
    {
        // Start no election if this node has already won one and is just not ready to serve yet.
        if (Leader is { IsRemote: false })
            return;
        int savedTimeout = ElectionTimeoutMilliseconds(this);
        try
        {
            ElectionTimeoutMilliseconds(this) = (int)CampaignDelay.TotalMilliseconds;
            if (await EnableStandbyModeAsync(token).ConfigureAwait(false))
                // This must not be cancelled, because a node left in standby mode never starts an election again.
                await RevertToNormalModeAsync(CancellationToken.None).ConfigureAwait(false);
        }
        finally
        {
            // Restore the normal timeout, so that the candidate has enough time to collect votes.
            ElectionTimeoutMilliseconds(this) = savedTimeout;
        }
    }

    // The next two accessors reach private fields of DotNext. Its version is pinned, and the leadership transfer tests fail if the fields
    // disappear.
    [UnsafeAccessor(UnsafeAccessorKind.Field, Name = "electionTimeout")]
    private static extern ref int ElectionTimeoutMilliseconds(RaftCluster<GroupMemberProxy> cluster);

    [UnsafeAccessor(UnsafeAccessorKind.Field, Name = "lastUpdated")]
    private static extern ref Timestamp LastLeaderContact(RaftCluster<GroupMemberProxy> cluster);

    private sealed class Configuration(GroupOptions options, bool isPreferredLeader) : IClusterMemberConfiguration
    {
        /// <summary>
        /// DotNext's heartbeat interval, as a multiple of the minimum election timeout. The value is deliberately above 1, because
        /// DotNext's heartbeats are only a fallback. Regatta's own batched heartbeats keep the followers from starting elections.
        /// </summary>
        public double HeartbeatThreshold { get; } = 1.25 * options.IdleAppendInterval / GetMinTimeout(options, isPreferredLeader);

        public ElectionTimeout ElectionTimeout { get; } = new()
        {
            LowerValue = (int)GetMinTimeout(options, isPreferredLeader).TotalMilliseconds,
            UpperValue = (int)(isPreferredLeader ? GetMinTimeout(options, true) * 1.2 : options.MaxElectionTimeout).TotalMilliseconds,
        };

        public bool Standby => false;

        public bool AggressiveLeaderStickiness => true;

        /// <summary>
        /// The number of unanswered AppendEntries requests at which DotNext starts to skip a follower. The default of 16 is too low: under
        /// load, a healthy follower reaches it by lagging a few milliseconds. In a three-node group, commits would then stop if the other
        /// follower failed.
        /// </summary>
        public int MaxReplicationLag => 1024;

        /// <summary>
        /// Leader leases are disabled because they rely on clocks. Linearizable reads confirm leadership with a quorum instead.
        /// </summary>
        public bool IsLeaderLeaseEnabled => false;

        // The timeout is halved on the preferred leader, so that it campaigns first. This cannot disrupt a live leader, because the other
        // nodes vote only after the full timeout.
        private static TimeSpan GetMinTimeout(GroupOptions options, bool isPreferredLeader) =>
            isPreferredLeader ? options.ElectionTimeout / 2 : options.ElectionTimeout;
    }
}
