using Microsoft.Extensions.Logging;
using Regatta.Protocol.Peer;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Peers;

namespace Regatta.Server.Replication.FollowerSite;

/// <summary>
/// Determines the revision that a newly replicated table, or the catalogue, must reach before this node serves it (see
/// <see cref="InitialSyncTarget"/>). Thread-safe.
/// </summary>
/// <remarks>
/// The leader site reports the table's current revision, and each other node of this site reports a revision at which it can serve the
/// table. Reaching the lowest of these is enough.
/// </remarks>
internal sealed class InitialSyncTracker(
    InitialSyncStore store, ServedTables served, TableCatalogue catalogue, SiteFollower follower, SiteLeadership leadership, WriteGate gate,
    PeerRpcClient rpc, TimeProvider time, ILogger<InitialSyncTracker> logger)
{
    private static readonly TimeSpan RequestTimeout = TimeSpan.FromMilliseconds(500);
    private static readonly TimeSpan FastPollInterval = TimeSpan.FromMilliseconds(10);
    private static readonly TimeSpan PollInterval = TimeSpan.FromMilliseconds(200);

    private readonly long _startedAt = time.GetTimestamp();
    private volatile bool _wasReady = !store.IsInitialSyncPending;

    public IEnumerable<ServedTable> SyncingTables => served.Snapshot.Tables.Where(static table => !table.IsInitialSyncDone);

    /// <summary>
    /// Returns the tables that a new node must still fetch before it is ready. Once it is ready, a new table does not make it unready
    /// again. Otherwise, creating one large table would take every site out of its load balancer.
    /// </summary>
    /// <returns>Empty also while the node lacks the catalogue.</returns>
    public IReadOnlyList<ServedTable> GetTablesBlockingReadiness()
    {
        if (_wasReady || !served.HasCatalogue)
            return [];

        ServedTable[] missing = [.. SyncingTables];
        if (missing.Length == 0)
            _wasReady = true;
        return missing;
    }

    public Task RunAsync(CancellationToken cancellationToken) =>
        WorkLoop.RunAsync(PollAsync, [served.TablesPublished, leadership.Changed], time, logger, cancellationToken);

    /// <summary>
    /// Answers another node of this site that is still fetching tables. For each table, returns the revision that the node must reach
    /// before it serves the table.
    /// </summary>
    public ArrivalsResponse GetSyncTargets(ArrivalsRequest request)
    {
        ServedTableSet tables = served.Snapshot;
        Dictionary<long, long> revisions = tables.Tables.ToDictionary(
            static table => table.Group.GroupId, static table => Math.Max(table.InitialSync.TargetRevision, table.Group.Reader.Revision));
        foreach ((long group, string name) in request.Groups.Zip(request.Names))
        {
            if (tables.Find(name)?.Group.GroupId != group)
                revisions.Remove(group);
        }

        revisions[CatalogueKeys.CatalogueGroupId] = Math.Max(served.CatalogueInitialSync.TargetRevision, catalogue.Group.Reader.Revision);
        return new ArrivalsResponse
        {
            Revisions = { request.Groups.Select(group => revisions.GetValueOrDefault(group, InitialSyncTarget.UnknownRevision)) },
        };
    }

    private async Task<TimeSpan> PollAsync(CancellationToken cancellationToken)
    {
        ServedTable[] missing = [.. SyncingTables];
        List<(long GroupId, long Revision)> targets = [.. missing.Select(table => (table.Group.GroupId, TargetRevision(table)))];
        if (!served.HasCatalogue)
            targets.Add((CatalogueKeys.CatalogueGroupId, CatalogueTargetRevision()));
        if (targets.Count > 0)
        {
            store.RecordTargets(targets);
            ArrivalsRequest request = new()
            {
                Groups = { targets.Select(static target => target.GroupId) },
                Names = { missing.Select(static table => table.Name) },
            };
            var responses = await rpc.CallPeersAsync(new NodeRequest { Arrivals = request }, RequestTimeout, cancellationToken);
            store.RecordTargets(responses.SelectMany(other => request.Groups.Zip(other.Response.Arrivals?.Revisions ?? [])));
        }

        if (store.IsInitialSyncPending && served.HasCatalogue && GetTablesBlockingReadiness().Count == 0)
            store.MarkAllTablesSynced();
        bool isInGracePeriod = missing.Any(table => table.RemainingReadGrace(time) > TimeSpan.Zero)
            || (!served.HasCatalogue && time.GetElapsedTime(_startedAt) < ServedTable.ReadGracePeriod);
        if (targets.Count > 0)
            return isInGracePeriod ? FastPollInterval : PollInterval;
        // Every initial fetch has finished, but keep polling. Installing an older snapshot can put a table back below its target revision,
        // and nothing wakes this loop when that happens. Only a leader site that created all its tables itself can stop polling.
        bool hasCreatedAll = leadership.IsLeaderSite && served.Snapshot.Tables.All(static table => table.InitialSync.TargetRevision == 0);
        return hasCreatedAll ? Timeout.InfiniteTimeSpan : ChangeWaiter.FallbackPollInterval;
    }

    // Returns the revision that the table must reach before it is served. If this site accepts writes to the table, it is already complete.
    // Otherwise it must reach the leader site's revision, which this node learns from replication or from a freshness watermark.
    // A reused group holds the right keys only once the leader site has accepted its history.
    private long TargetRevision(ServedTable table)
    {
        if (table.MayHoldLostTable)
            return follower.IsStreaming(table.Group.GroupId) ? table.Group.Reader.Revision : InitialSyncTarget.ReusedGroupRevision;
        if (gate.CanWrite(table))
            return table.Group.Reader.Revision;
        return Math.Min(GetLeaderSiteRevision(table.Group.GroupId), table.Freshness.Latest?.Revision ?? InitialSyncTarget.UnknownRevision);
    }

    private long CatalogueTargetRevision()
    {
        if (leadership.IsLeaderSite)
            return catalogue.Group.Reader.Revision;

        // A polled list of tables has no revisions, so the catalogue counts as fetched once all listed tables have been created here.
        bool isListPolled = !catalogue.UpstreamKind.HasCatalogue;
        if (isListPolled && GetLeaderSiteRevision(CatalogueKeys.CatalogueGroupId) < InitialSyncTarget.UnknownRevision)
            return catalogue.Group.Reader.Revision;
        return GetLeaderSiteRevision(CatalogueKeys.CatalogueGroupId);
    }

    /// <summary>
    /// Returns the table's revision at the leader site, as this node last learned it through replication, or
    /// <c>InitialSyncTarget.UnknownRevision</c>. The revision is returned even if the leader site has since become unreachable.
    /// </summary>
    private long GetLeaderSiteRevision(long groupId)
    {
        if (follower.GetStatus(groupId) is { } status && (status.State == PullState.Following || status.LeaderSiteRevision > 0))
            return status.LeaderSiteRevision;
        return InitialSyncTarget.UnknownRevision;
    }
}
