using Regatta.Raft.Core;

namespace Regatta.Raft.Loop;

// A follower with a full disk pauses a group: it keeps following the leader, but neither stores nor answers its entries. To Raft these are
// lost messages. An answer would make the leader send the same entries again at once.
public sealed partial class ConsensusLoop
{
    /// <summary>The paused groups, each with the commit index that its leader sent last.</summary>
    private readonly Dictionary<LoopGroup, long> _paused = [];

    /// <summary>Pauses the group if it has no room for an AppendEntries. Returns whether the group is paused.</summary>
    private bool TryPause(LoopGroup group, Message append, byte[][] records)
    {
        IReplica replica = group.Replica;
        bool isPaused = _paused.ContainsKey(group)
            || (replica.RefusesData(isBehind: append.Commit > group.Core.Log.Last) && Array.Exists(records, replica.IsData));
        if (isPaused)
            _paused[group] = append.Commit;
        return isPaused;
    }

    /// <summary>Resumes the groups that take entries again. The others ask for a snapshot, which may fit if the table has shrunk.</summary>
    private void CheckPaused(bool asksForSnapshots)
    {
        foreach ((LoopGroup group, long commit) in _paused)
        {
            RaftCore core = group.Core;
            if (!IsRunning(group) || core.Role == Role.Leader)
            {
                _paused.Remove(group);
            }
            else if (!group.Replica.RefusesData(isBehind: commit > core.Log.Last))
            {
                _paused.Remove(group);
                // The leader then sends all unacknowledged entries again, as after a restart.
                foreach (Peer peer in _peers)
                    peer.AddStart(group.Id);
            }
            else if (asksForSnapshots && core.Leader != 0)
            {
                group.Replica.NeedSnapshot(core.Leader, core.Log.Last + 1);
            }
        }
    }
}
