namespace Regatta.Replication.Pull;

public enum PullState
{
    /// <summary>The table has caught up with the leader site's last reported revision, and the change stream is open.</summary>
    Following,

    CatchingUp,

    /// <summary>This site is fetching a snapshot, for example because the leader site has compacted the changes that it needs.</summary>
    Snapshot,

    /// <summary>
    /// This site is ahead of the leader site. Either the leader site was restored from an older backup, or it is not the site that this one
    /// followed before.
    /// </summary>
    LeaderBehind,

    /// <summary>The table has diverged from the leader site's. It still serves reads, but replication has stopped.</summary>
    Fenced,

    LeaderUnreachable,

    Refused,
}

/// <summary>Replication status of a table, from the node that pulls it. Immutable.</summary>
/// <param name="Reason">Tells the operator why replication is interrupted and what it waits for. Empty while replication works.</param>
/// <param name="LeaderSiteRevision">The table's last known revision at the leader site, or 0 if unknown.</param>
/// <param name="BehindBytes">The approximate replication lag in bytes, as of the leader site's last message.</param>
public sealed record PullStatus(PullState State, string Reason, long LeaderSiteRevision, long BehindBytes = 0)
{
    /// <summary>
    /// While the leader site is unreachable: the time from the first failed attempt to the last, whose error is <see cref="Reason"/>. The
    /// attempt in progress does not count. Zero in every other state.
    /// </summary>
    public TimeSpan UnreachableDuration { get; init; }
}

/// <summary>A condition that temporarily stops a table from applying replicated changes or snapshots.</summary>
/// <param name="Reason">The explanation for the operator. Empty if the wait is routine.</param>
/// <param name="Changed">Completes when the pause may have ended.</param>
public sealed record PullPause(string Reason, Task Changed);
