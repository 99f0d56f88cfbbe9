namespace Regatta.Testing.Simulation.Groups;

/// <summary>How one Raft group falls behind the other groups of its site.</summary>
public enum GroupStall
{
    /// <summary>New entries are committed only when the stall ends.</summary>
    CommitsLate,

    /// <summary>No read barrier succeeds until the stall ends.</summary>
    BlocksBarriers,

    /// <summary>New entries are not committed, and the next leader does not have them.</summary>
    LosesEntries,

    /// <summary>Only the leader applies new entries.</summary>
    FollowersLag,
}
