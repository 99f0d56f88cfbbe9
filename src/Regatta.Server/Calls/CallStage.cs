namespace Regatta.Server.Calls;

/// <summary>What a call is doing or waiting for. The log names the longest stage of a slow call; see docs/how-to/monitoring.md.</summary>
internal enum CallStage
{
    /// <summary>Reading the table, or waiting for a turn to read.</summary>
    Read,

    /// <summary>Waiting until this node is as current as the read requires.</summary>
    Freshness,

    /// <summary>Checking a write, and waiting until its table accepts writes.</summary>
    Admission,

    /// <summary>Waiting for Raft to commit a write, and for this node to apply it.</summary>
    Commit,

    /// <summary>Waiting for the leader site's reply.</summary>
    LeaderSite,

    /// <summary>Waiting for the revision of the leader site's reply to reach this node.</summary>
    Replication,

    /// <summary>Renewing or reading leases, which needs the table's Raft leader at the leader site.</summary>
    Lease,

    /// <summary>Waiting for memory for the reply.</summary>
    Memory,
}
