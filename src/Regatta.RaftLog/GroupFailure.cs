namespace Regatta.RaftLog;

/// <summary>
/// Why a write or a read barrier (the leadership check of a linearizable read) failed in a table's Raft group. The accompanying message
/// tells the client the reason and what to do.
/// </summary>
public enum GroupFailure
{
    None = 0,

    /// <summary>No leader is known or this node cannot reach it; nothing happened, trying again is safe.</summary>
    NoLeader,

    /// <summary>Queues are full; nothing happened, try again later.</summary>
    Overloaded,

    /// <summary>
    /// Free disk space is below the low-water mark, and the command may add data; nothing happened, writes resume by
    /// themselves when there is room.
    /// </summary>
    DiskFull,

    /// <summary>The group or the node is stopping or has stopped; nothing happened.</summary>
    Stopped,

    /// <summary>The command may or may not have been (or may yet be) applied.</summary>
    Unknown,

    /// <summary>The caller cancelled or its deadline passed before anything happened.</summary>
    Cancelled,
}
