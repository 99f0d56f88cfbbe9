using Regatta.Raft.Core;

namespace Regatta.Raft.Loop;

/// <summary>
/// One Raft group in the <c>ConsensusLoop</c>: the loop's state for it, and the handle through which other threads use it. The public
/// members are thread-safe; the others belong to the loop's thread.
/// </summary>
public sealed class LoopGroup
{
    private readonly ConsensusLoop _loop;
    private GroupView _view;

    internal LoopGroup(ConsensusLoop loop, long id, RaftCore core, IReplica replica)
    {
        _loop = loop;
        Id = id;
        Core = core;
        Replica = replica;
        Written = core.HardState;
        Extent = core.Extent;
        Committed = core.Commit;
        _view = new GroupView(core.Term, 0, IsReady: false, core.Membership.Voters, NodeSet.Empty);
    }

    public long Id { get; }

    public GroupView View => Volatile.Read(ref _view);

    internal RaftCore Core { get; }

    internal IReplica Replica { get; }

    /// <summary>Is to be looked at in this step.</summary>
    internal bool IsActive { get; set; }

    internal bool WantsTurn { get; set; }

    /// <summary>Term and vote are not synced yet: the group's messages wait.</summary>
    internal bool IsHeld { get; set; }

    /// <summary>What was written to the log is not synced yet.</summary>
    internal bool IsWriting { get; set; }

    internal HardState Written { get; set; }

    internal LogExtent Extent { get; set; }

    /// <summary>What <see cref="IReplica.Commit"/> was told.</summary>
    internal long Committed { get; set; }

    /// <summary>The last term in which this node began to lead.</summary>
    internal long LedTerm { get; set; }

    /// <summary>The last index that the leader of the present term has sent, with that term.</summary>
    internal (long Term, long Index) Received { get; set; }

    /// <summary>What this node has acknowledged last, with the term.</summary>
    internal (long Term, long Index) Acknowledged { get; set; }

    /// <summary>The leader waits for an acknowledgement, also if it says nothing new.</summary>
    internal bool OwesReply { get; set; }

    /// <summary>Time stamp; 0: there is a leader.</summary>
    internal long CampaignAt { get; set; }

    /// <summary>Time stamp since when no majority follows this leader; 0: one does.</summary>
    internal long QuorumLostAt { get; set; }

    internal List<(TaskCompletionSource<bool> Confirmed, long Since)> Confirmations { get; } = [];

    /// <summary>Asks the loop to call <see cref="IReplica.TakeTurn"/>.</summary>
    public void RequestTurn() => _loop.RequestTurn(this);

    /// <summary>
    /// Completes when a majority has certainly followed this leader after the call; false: this node does not lead, or not any more.
    /// </summary>
    public Task<bool> ConfirmAsync() => _loop.ConfirmAsync(this);

    /// <summary>Hands the leadership to another voter when it has the whole log; 0: gives the attempt up.</summary>
    public void TransferLeadership(int successor) => _loop.Post(this, () => Core.TransferLeadership(successor));

    /// <summary>Runs an action on the loop's thread. Completes also when the loop has ended before.</summary>
    public Task RunAsync(Action<RaftCore> action) => _loop.RunAsync(this, () => action(Core));

    /// <summary>The loop does not call the replica any more when this completes.</summary>
    public Task RemoveAsync() => _loop.RemoveAsync(this);

    /// <summary>
    /// The latest moment at which a majority certainly followed this leader. What was committed before it, by any node, is committed here.
    /// </summary>
    /// <returns>A time stamp; null: this node does not lead, or no majority has answered yet.</returns>
    public long? LastQuorumContact()
    {
        while (true)
        {
            GroupView view = View;
            if (!view.IsReady)
                return null;
            long contact = _loop.ContactOf(view);
            // The contact counts only if the view is unchanged: a member that leaves this leader changes the view before its contact
            // advances.
            if (ReferenceEquals(view, View))
                return contact > 0 ? contact : null;
        }
    }

    internal void Show(GroupView view) => Volatile.Write(ref _view, view);
}
