namespace Regatta.RaftLog;

/// <summary>The message that accompanies a failure tells the client the reason and what to do.</summary>
public enum GroupFailure
{
    None = 0,

    /// <summary>No leader is known, or this node cannot reach it. The request had no effect and is safe to retry.</summary>
    NoLeader,

    /// <summary>The queues are full. The request had no effect and can be retried later.</summary>
    Overloaded,

    /// <summary>
    /// The write was refused because it might use more disk space, and free space is below the low-water mark. The request had no effect.
    /// Writes resume automatically when there is enough space.
    /// </summary>
    DiskFull,

    /// <summary>The group or the node is stopping or has stopped. The request had no effect.</summary>
    Stopped,

    /// <summary>The outcome is unknown. The command might have been applied, or might still be applied later.</summary>
    Unknown,

    /// <summary>The request was cancelled, or its deadline passed, before it had any effect.</summary>
    Cancelled,
}
