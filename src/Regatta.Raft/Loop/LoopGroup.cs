using Regatta.Raft.Core;

namespace Regatta.Raft.Loop;

/// <summary>
/// Holds the <c>ConsensusLoop</c>'s state for one Raft group, and lets other threads make requests to that group. Public members are
/// thread-safe. Only the loop's thread may use the other members.
/// </summary>
public sealed class LoopGroup
{
    private readonly ConsensusLoop _loop;
    private LeadershipView _leadershipView;

    internal LoopGroup(ConsensusLoop loop, long id, RaftCore core, IReplica replica)
    {
        _loop = loop;
        Id = id;
        Core = core;
        Replica = replica;
        WrittenHardState = core.HardState;
        LogEndAwaitingSync = core.LogEnd;
        CommitReportedToReplica = core.CommitIndex;
        _leadershipView = new LeadershipView(core.Term, 0, IsReadyLeader: false, core.Membership.Voters, NodeSet.Empty);
    }

    public long Id { get; }

    public LeadershipView View => Volatile.Read(ref _leadershipView);

    internal RaftCore Core { get; }

    internal IReplica Replica { get; }

    /// <summary>
    /// Whether the group is queued to have its output (log writes, messages, commits) processed in the loop's current step.
    /// </summary>
    internal bool HasPendingOutput { get; set; }

    internal bool HasQueuedProposals { get; set; }

    /// <summary>Whether the group's outgoing messages are held back until its term and vote are synced.</summary>
    internal bool IsHardStateUnsynced { get; set; }

    internal bool HasUnsyncedWrites { get; set; }

    internal HardState WrittenHardState { get; set; }

    internal LogEndMarker LogEndAwaitingSync { get; set; }

    internal long CommitReportedToReplica { get; set; }

    internal long LastElectedTerm { get; set; }

    internal (long Term, long Index) LastReceivedFromLeader { get; set; }

    internal (long Term, long Index) LastAckSent { get; set; }

    /// <summary>Whether the leader expects an acknowledgement, even one that repeats the previous index.</summary>
    internal bool IsReplyDue { get; set; }

    /// <summary>The timestamp at which this node will start an election, or 0 while the group has a live leader.</summary>
    internal long CampaignAt { get; set; }

    /// <summary>The timestamp at which this leader noticed that it had lost its quorum, or 0 while it has one.</summary>
    internal long QuorumLostAt { get; set; }

    internal List<(TaskCompletionSource<bool> Completion, long RequestedAt)> PendingLeadershipChecks { get; } = [];

    public void SchedulePropose() => _loop.SchedulePropose(this);

    /// <summary>
    /// Returns true once a majority has answered a message sent after this call, or false if this node is not the leader.
    /// </summary>
    public Task<bool> ConfirmLeadershipAsync() => _loop.ConfirmLeadershipAsync(this);

    /// <summary>Transfers the leadership to another voter once that voter has the whole log. Pass 0 to abort the transfer.</summary>
    public void TransferLeadership(int transferee) => _loop.Post(this, () => Core.TransferLeadership(transferee));

    /// <summary>Runs an action on the loop's thread. If the loop stops first, the task completes without running the action.</summary>
    public Task RunAsync(Action<RaftCore> action) => _loop.RunAsync(this, () => action(Core));

    /// <summary>Once the task completes, the loop makes no more calls to the group's replica.</summary>
    public Task RemoveAsync() => _loop.RemoveAsync(this);

    /// <summary>
    /// Returns the latest time at which a majority is known to have accepted this node as the leader. This node's commit index includes
    /// every entry that was committed before that time.
    /// </summary>
    /// <returns>A timestamp, or null if this node is not the leader or no majority has answered yet.</returns>
    public long? GetLastQuorumContact()
    {
        while (true)
        {
            LeadershipView view = View;
            if (!view.IsReadyLeader)
                return null;
            long contact = _loop.GetQuorumContactAt(view);
            // Retry if View changed during the calculation: we might have counted a reply from a node that no longer follows this leader.
            // This check is enough, because the loop removes such a node from View before it updates the node's contact time.
            if (ReferenceEquals(view, View))
                return contact > 0 ? contact : null;
        }
    }

    internal void PublishView(LeadershipView view) => Volatile.Write(ref _leadershipView, view);
}
