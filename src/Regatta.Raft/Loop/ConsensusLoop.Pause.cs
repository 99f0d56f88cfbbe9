using Regatta.Raft.Core;

namespace Regatta.Raft.Loop;

// A follower with a full disk pauses a group: it keeps following the leader, but neither stores nor answers its entries. To Raft these are
// lost messages. An answer would make the leader send the same entries again at once.
public sealed partial class ConsensusLoop
{
    /// <summary>The paused groups, each with the commit index that its leader sent last.</summary>
    private readonly Dictionary<LoopGroup, long> _leaderCommitByPausedGroup = [];

    /// <summary>Pauses the group if it has no room for an AppendEntries. Returns whether the group is paused.</summary>
    private bool PauseIfDiskFull(LoopGroup group, Message append, byte[][] records)
    {
        IReplica replica = group.Replica;
        bool isPaused = _leaderCommitByPausedGroup.ContainsKey(group)
            || (replica.RefusesWritesOnFullDisk(isBehind: append.CommitIndex > group.Core.LogTerms.LastIndex)
                && Array.Exists(records, replica.IsWriteRecord));
        if (isPaused)
            _leaderCommitByPausedGroup[group] = append.CommitIndex;
        return isPaused;
    }

    /// <summary>Resumes the groups that take entries again. The others ask for a snapshot, which may fit if the table has shrunk.</summary>
    private void ResumePausedGroups(bool requestSnapshots)
    {
        foreach ((LoopGroup group, long commit) in _leaderCommitByPausedGroup)
        {
            RaftCore core = group.Core;
            if (!IsRunning(group) || core.Role == Role.Leader)
            {
                _leaderCommitByPausedGroup.Remove(group);
            }
            else if (!group.Replica.RefusesWritesOnFullDisk(isBehind: commit > core.LogTerms.LastIndex))
            {
                _leaderCommitByPausedGroup.Remove(group);
                // The leader then sends all unacknowledged entries again, as after a restart.
                foreach (Peer peer in _peers)
                    peer.AddStartNotice(group.Id);
            }
            else if (requestSnapshots && core.LeaderId != 0)
            {
                group.Replica.RequestSnapshot(core.LeaderId, core.LogTerms.LastIndex + 1);
            }
        }
    }
}
