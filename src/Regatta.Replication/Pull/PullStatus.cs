namespace Regatta.Replication.Pull;

/// <summary>State of a table's replication at a follower site.</summary>
public enum PullState
{
    /// <summary>The table has all known revisions, and the stream is open.</summary>
    Following,

    /// <summary>The table lags behind the leader site and is catching up.</summary>
    CatchingUp,

    /// <summary>The next revision was compacted at the leader site: a snapshot is being fetched.</summary>
    Snapshot,

    /// <summary>
    /// The leader site does not have the follower's revision: it was restored from an older backup, or is another leader site.
    /// </summary>
    LeaderBehind,

    /// <summary>The leader site's table has another history. The table serves reads, but is not replicated.</summary>
    Fenced,

    /// <summary>The leader site does not answer.</summary>
    LeaderUnreachable,

    /// <summary>The leader site refuses the request.</summary>
    Refused,
}

/// <summary>Replication status of a table, from the node that pulls it. Immutable.</summary>
/// <param name="Reason">Tells the operator why replication is interrupted and what it waits for. Empty while replication works.</param>
/// <param name="LeaderSiteRevision">The last known revision of the table at the leader site; 0: unknown.</param>
/// <param name="BehindBytes">
/// Lag in bytes: approximate size of the changes that the leader site had and this site lacked at the last message.
/// </param>
public sealed record PullStatus(PullState State, string Reason, long LeaderSiteRevision, long BehindBytes = 0);

/// <summary>A condition that temporarily stops a table from applying replicated changes or snapshots.</summary>
/// <param name="Reason">The explanation for the operator. Empty if the wait is routine.</param>
/// <param name="Changed">Completes when the hold may have ended.</param>
public sealed record PullHold(string Reason, Task Changed);
