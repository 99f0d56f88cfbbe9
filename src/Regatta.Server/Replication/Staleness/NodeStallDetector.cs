using System.Collections.Immutable;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Tables;
using Regatta.Tables.Hosting;

namespace Regatta.Server.Replication.Staleness;

/// <summary>
/// Tracks whether this node makes progress. Health checks report what it finds (G13). Calls that the node could only let time out are
/// refused at once, so that their callers fail over (G12). Thread-safe. On a healthy node, the checks for a call allocate nothing.
/// </summary>
/// <remarks>
/// A problem counts only after a grace period, and stops counting as soon as it ends. See
/// docs/design/architecture.md#health-comes-from-progress.
/// </remarks>
/// <param name="electionTimeout">The shortest time after which a node starts an election.</param>
internal sealed class NodeStallDetector(
    IGroupHost groups, ServedTables served, TableCatalogue catalogue, SiteLeadership leadership, WriteGate gate,
    ReadFreshnessGate freshness, UpstreamWatermarkProbe upstream, ServerOptions options, TimeSpan electionTimeout, TimeProvider time)
{
    private const string StalledRaftLogMessage = "the disk has stalled: a write to the Raft log does not finish";
    private const string SlowRaftLogMessage = "the disk is too slow: each write to the Raft log takes seconds";

    private static readonly TimeSpan StallTimeout = TimeSpan.FromSeconds(5);

    // Added to the lag of an impaired node, so that clients prefer any node that is only a few seconds staler.
    private static readonly TimeSpan ImpairedLagPenalty = TimeSpan.FromSeconds(10);
    private static readonly TimeSpan LagWhenStalenessUnknown = TimeSpan.FromDays(1);

    private readonly TimeSpan _gracePeriod = TimeSpan.FromSeconds(Math.Max(3, 3 * electionTimeout.TotalSeconds));
    private readonly TimeSpan _maxStaleness = TimeSpan.FromSeconds(Math.Max(5, 10 * options.ReplicationProbeInterval.TotalSeconds));

    // The timestamp at which Observe first saw each current problem, by cause and Raft group id.
    private volatile ImmutableDictionary<(StallCause, long), long> _problemFirstSeenAt =
        ImmutableDictionary<(StallCause, long), long>.Empty;

    // Names a table whose files hang. A very large change looks the same, but on all nodes, so it refuses calls only if the node yields.
    private volatile string? _applyStallReason;

    /// <summary>Whether a peer does better, so that this node's problems are its own. <c>NodeStallMonitor</c> sets it.</summary>
    public bool HasHealthierPeer { get => Volatile.Read(ref field); set => Volatile.Write(ref field, value); }

    /// <summary>The rank by all current problems. Peers compare their <see cref="SustainedImpairment"/> with it.</summary>
    public ImpairmentRank CurrentImpairment => new(
        DiskStallReason is not null,
        served.Snapshot.Tables.Count(table => table.Group.LeaderNodeId == 0 || IsStaleNow(table))
            + (catalogue.Group.LeaderNodeId == 0 ? 1 : 0),
        leadership.IsLeaderSite ? gate.IsLeaderSiteWriteBlocked : upstream.Outage is not null);

    /// <summary>The rank by the problems that have outlasted the grace period. Never worse than <see cref="CurrentImpairment"/>.</summary>
    public ImpairmentRank SustainedImpairment => new(
        DiskStallReason is not null,
        SuspectTables.Count(table => IsLeaderless(table.Group) || IsStale(table)) + (IsLeaderless(catalogue.Group) ? 1 : 0),
        CutOffReason is not null);

    /// <summary>Whether the thread that runs Raft and syncs its log hangs.</summary>
    public bool HasStalledLog => groups.CurrentRaftLoopPassDuration >= StallTimeout;

    private string? DiskStallReason
    {
        get
        {
            if (HasStalledLog)
                return StalledRaftLogMessage;
            if (groups.IsLogSlow)
                return SlowRaftLogMessage;
            return _applyStallReason;
        }
    }

    private IEnumerable<ServedTable> SuspectTables => _problemFirstSeenAt.IsEmpty ? [] : served.Snapshot.Tables;

    private string? CutOffReason
    {
        get
        {
            if (leadership.IsLeaderSite)
            {
                if (IsPastGracePeriod(StallCause.CutOff, 0) && gate.IsLeaderSiteWriteBlocked)
                    return "writes are held until other sites answer this node";
                return null;
            }

            if (upstream.Outage is { } outage && outage.Duration >= _gracePeriod)
                return outage.LastError.Message;
            return null;
        }
    }

    /// <summary>Starts the grace periods of new problems. Call it about once a second, from one task.</summary>
    public void Observe()
    {
        ImmutableDictionary<(StallCause, long), long> next = _problemFirstSeenAt.Clear();
        Track(StallCause.CutOff, 0, gate.IsLeaderSiteWriteBlocked);
        Track(StallCause.NoLeader, catalogue.Group.GroupId, catalogue.Group.LeaderNodeId == 0);
        string? stalled = groups.GetCurrentApplyDuration(catalogue.Group.GroupId) >= StallTimeout ? "the catalogue" : null;
        foreach (ServedTable table in served.Snapshot.Tables)
        {
            stalled ??= groups.GetCurrentApplyDuration(table.Group.GroupId) >= StallTimeout ? $"table '{table.Name}'" : null;
            Track(StallCause.NoLeader, table.Group.GroupId, table.Group.LeaderNodeId == 0);
            Track(StallCause.Stale, table.Group.GroupId, IsStaleNow(table));
        }

        _problemFirstSeenAt = next;
        _applyStallReason = stalled is null ? null : $"the disk has stalled or is too slow: applying a change to {stalled} does not finish";

        void Track(StallCause cause, long group, bool isPresent)
        {
            if (isPresent)
                next = next.SetItem((cause, group), _problemFirstSeenAt.GetValueOrDefault((cause, group), time.GetTimestamp()));
        }
    }

    /// <summary>Returns at most one problem of each cause. A problem comes before those that it could have caused.</summary>
    public IEnumerable<Impairment> GetImpairments()
    {
        if (DiskStallReason is { } stall)
            yield return new(StallCause.Disk, stall);
        if (IsLeaderless(catalogue.Group))
            yield return new(StallCause.NoLeader, "no Raft leader of the catalogue can be reached");
        else if (SuspectTables.FirstOrDefault(table => IsLeaderless(table.Group)) is { } leaderless)
            yield return new(StallCause.NoLeader, $"no Raft leader of table '{leaderless.Name}' can be reached");
        if (CutOffReason is { } reason)
            yield return new(StallCause.CutOff, $"cut off from other sites: {reason}");
        if (SuspectTables.FirstOrDefault(IsStale) is { } stale)
            yield return new(StallCause.Stale, $"table '{stale.Name}' is stale (its Raft leader is node {stale.Group.LeaderNodeId})");
    }

    /// <summary>
    /// Returns the figure by which clients compare nodes: the table's staleness, plus a penalty if this node is impaired. Null if the
    /// staleness is not known yet.
    /// </summary>
    /// <param name="isBehindClient">
    /// Whether the client has seen a later revision. That counts as impaired, because a replaced leader site can believe itself current.
    /// </param>
    public TimeSpan? GetLagScore(ServedTable table, bool isBehindClient)
    {
        TimeSpan? staleness = freshness.Staleness(table) ?? (IsStale(table) ? LagWhenStalenessUnknown : null);
        bool isImpaired = isBehindClient || HasHealthierPeer || GetStallError(table.Group) is not null;
        return isImpaired ? staleness.GetValueOrDefault() + ImpairedLagPenalty : staleness;
    }

    /// <summary>Returns why this node applies no more changes of a Raft group, or null if it does.</summary>
    public ServerError? GetStallError(ITableGroup group)
    {
        if (DiskStallReason is { } stall && (HasStalledLog || HasHealthierPeer))
            return CreateError(ErrorKind.NoLeader, stall);
        if (group.Fault is null && IsLeaderless(group))
            return CreateError(ErrorKind.NoLeader, "the table has no leader that this node can reach");
        return null;
    }

    /// <summary>
    /// Like <see cref="GetStallError(ITableGroup)"/>, but also refuses a table that is stale here while a peer does better.
    /// </summary>
    /// <param name="table">Null for the catalogue.</param>
    public ServerError? GetStallError(ServedTable? table)
    {
        if (GetStallError(table?.Group ?? catalogue.Group) is { } error)
            return error;
        if (HasHealthierPeer && table is not null && IsStale(table))
            return CreateError(ErrorKind.Unavailable, $"table '{table.Name}' is stale");
        return null;
    }

    /// <summary>Refuses a call that has to wait for a table's latest changes, if they do not arrive at this node.</summary>
    /// <param name="table">Null for the catalogue.</param>
    public void ThrowIfStalled(ServedTable? table)
    {
        if (GetStallError(table) is { } error)
            throw error.ToException();
    }

    /// <summary>Refuses a call that needs other sites, if this node is cut off from them while a peer does better.</summary>
    public void ThrowIfCutOffFromOtherSites()
    {
        if (HasHealthierPeer && CutOffReason is { } reason)
            throw CreateError(ErrorKind.NodeCutOff, reason).ToException();
    }

    /// <summary>
    /// Refuses to forward a call over a link that is known to be dead. The call would use up its deadline, and the outcome of a write would
    /// be unknown. Takes at most a second.
    /// </summary>
    public async ValueTask ThrowIfForwardLinkDeadAsync(CallDeadline deadline)
    {
        ThrowIfCutOffFromOtherSites();
        bool goesUpstream = leadership.Upstream is { Relay: null } or { ForwardsViaRelay: true };
        if (goesUpstream && CutOffReason is { } reason && !await upstream.IsReachableAsync(deadline.Token))
            throw ServerError.Unavailable($"{reason}; {RaftErrors.NotAppliedMessage}; {RaftErrors.LocalReadsHint}").ToException();
    }

    private ServerError CreateError(ErrorKind kind, string reason) =>
        new(kind, $"node {options.RaftNodeId}: {reason}; nothing was written. Use another node, and see `regatta status`");

    private bool IsPastGracePeriod(StallCause cause, long group) =>
        _problemFirstSeenAt.TryGetValue((cause, group), out long firstSeenAt) && time.GetElapsedTime(firstSeenAt) >= _gracePeriod;

    private bool IsLeaderless(ITableGroup group) => group.LeaderNodeId == 0 && IsPastGracePeriod(StallCause.NoLeader, group.GroupId);

    private bool IsStale(ServedTable table) => IsPastGracePeriod(StallCause.Stale, table.Group.GroupId) && IsStaleNow(table);

    // A table that is still arriving is reported as missing instead, and does not make the node unready
    // (docs/design/replication.md#when-a-table-has-arrived).
    private bool IsStaleNow(ServedTable table) =>
        !(freshness.Staleness(table) <= _maxStaleness) && freshness.IsStalenessMeasurable && table.IsInitialSyncDone;
}
