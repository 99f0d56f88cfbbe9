namespace Regatta.Server.Replication.Staleness;

/// <summary>What keeps a running node from serving current data or from taking writes. The names are values of a metric's label.</summary>
internal enum StallCause
{
    /// <summary>The Raft log's disk or thread hangs or is very slow, or a table's files hang.</summary>
    Disk,

    /// <summary>The node has no Raft leader for a table, or for the catalogue.</summary>
    NoLeader,

    /// <summary>The node gets no service from its upstream or, at the leader site, holds writes for lack of other sites' answers.</summary>
    CutOff,

    /// <summary>The node cannot confirm that its copy of a table is current.</summary>
    Stale,
}

/// <summary>A problem that has lasted longer than an election or a failover takes.</summary>
/// <param name="Message">For operators. It contains no durations, so that an unchanged problem makes an unchanged report.</param>
internal sealed record Impairment(StallCause Cause, string Message);

/// <summary>How badly a node is impaired. Ranks are totally ordered, so the nodes of a site never all yield to each other.</summary>
internal readonly record struct ImpairmentRank(bool HasStalledDisk, int StaleTableCount, bool IsCutOff)
{
    public bool IsWorseThan(ImpairmentRank other) =>
        (HasStalledDisk, StaleTableCount, IsCutOff).CompareTo((other.HasStalledDisk, other.StaleTableCount, other.IsCutOff)) > 0;
}
