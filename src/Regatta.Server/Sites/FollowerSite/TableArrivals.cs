using Microsoft.Extensions.Logging;
using Regatta.Protocol.Peer;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Sites.Members;

namespace Regatta.Server.Sites.FollowerSite;

/// <summary>
/// Determines the revision that a newly replicated table, or the catalogue, must reach before this node serves it (see
/// <see cref="Arrival"/>). Thread-safe.
/// </summary>
/// <remarks>
/// The leader site reports the table's current revision, and each other node of this site reports a revision at which it can serve the
/// table. Reaching the lowest of these is enough.
/// </remarks>
internal sealed class TableArrivals(
    ArrivalStore store, ServedTables served, TableCatalogue catalogue, SiteFollower follower, SiteLeadership leadership, WriteGate gate,
    SiteRpc rpc, TimeProvider time, ILogger<TableArrivals> logger)
{
    private const int MostNames = 10;

    // For this long after a table is opened, reads wait for its initial fetch instead of failing. That is enough for a small table.
    private static readonly TimeSpan Grace = TimeSpan.FromSeconds(5);

    private static readonly TimeSpan AskTimeout = TimeSpan.FromMilliseconds(500);
    private static readonly TimeSpan GraceInterval = TimeSpan.FromMilliseconds(10);
    private static readonly TimeSpan Interval = TimeSpan.FromMilliseconds(200);

    private readonly long _started = time.GetTimestamp();
    private volatile bool _hadAll = !store.IsNew;

    /// <summary>The tables whose initial fetch has not finished.</summary>
    public IEnumerable<ServedTable> Missing => served.Snapshot.Tables.Where(static table => !table.HasArrived);

    /// <summary>
    /// Returns what a new node must still fetch before it is ready. Once the node is ready, a new table does not make it unready again.
    /// Otherwise, creating one large table would take every site out of its load balancer.
    /// </summary>
    public IReadOnlyList<string> Waiting()
    {
        if (!served.HasCatalogue)
        {
            return ["waiting for the leader site's catalogue"
                + (follower.Status(CatalogueKeys.CatalogueGroup) is { Reason.Length: > 0 } status ? ": " + status.Reason : "")];
        }

        string[] missing = _hadAll ? [] : [.. Missing.Take(MostNames).Select(static table => table.NotArrived)];
        if (missing.Length == 0)
            _hadAll = true;
        return missing;
    }

    /// <summary>How much longer a read should wait for a table's initial fetch. Zero or negative if it should not wait.</summary>
    public TimeSpan GraceLeft(ServedTable table) => Grace - time.GetElapsedTime(table.Opened);

    /// <summary>Polls for the revision that each table must reach to finish its initial fetch. Runs until cancelled.</summary>
    public Task RunAsync(CancellationToken cancellationToken) =>
        WorkLoop.RunAsync(AskAsync, [served.Published, leadership.Changed], time, logger, cancellationToken);

    /// <summary>
    /// Answers another node of this site that is still fetching tables. For each table, returns the revision that the node must reach
    /// before it serves the table.
    /// </summary>
    public ArrivalsResponse Answer(ArrivalsRequest request)
    {
        Dictionary<long, long> known = served.Snapshot.Tables.ToDictionary(
            static table => table.Group.GroupId, static table => Math.Max(table.Arrival.Revision, table.Group.Reader.Revision));
        known[CatalogueKeys.CatalogueGroup] = Math.Max(served.CatalogueArrival.Revision, catalogue.Group.Reader.Revision);
        return new ArrivalsResponse
        {
            Revisions = { request.Groups.Select(group => known.GetValueOrDefault(group, Arrival.Unknown)) },
        };
    }

    private async Task<TimeSpan> AskAsync(CancellationToken cancellationToken)
    {
        ServedTable[] missing = [.. Missing];
        List<(long GroupId, long Revision)> heard = [.. missing.Select(table => (table.Group.GroupId, Heard(table)))];
        if (!served.HasCatalogue)
            heard.Add((CatalogueKeys.CatalogueGroup, HeardOfCatalogue()));
        if (heard.Count > 0)
        {
            store.Hear(heard);
            ArrivalsRequest request = new() { Groups = { heard.Select(static one => one.GroupId) } };
            var others = await rpc.AskOthersAsync(new NodeRequest { Arrivals = request }, AskTimeout, cancellationToken);
            store.Hear(others.SelectMany(other => request.Groups.Zip(other.Answer.Arrivals?.Revisions ?? [])));
        }

        if (store.IsNew && Waiting().Count == 0)
            store.NoteAllArrived();
        bool isAwaited = missing.Any(table => GraceLeft(table) > TimeSpan.Zero)
            || (!served.HasCatalogue && time.GetElapsedTime(_started) < Grace);
        if (heard.Count > 0)
            return isAwaited ? GraceInterval : Interval;
        // Every initial fetch has finished, but keep polling. Installing an older snapshot can put a table back below its target revision,
        // and nothing wakes this loop when that happens. Only a leader site that created all its tables itself can stop polling.
        bool hasCreatedAll = leadership.Leads && served.Snapshot.Tables.All(static table => table.Arrival.Revision == 0);
        return hasCreatedAll ? Timeout.InfiniteTimeSpan : NextChange.Unsignalled;
    }

    // Returns the revision that the table must reach before it is served. If this site accepts writes to the table, it is already complete.
    // Otherwise it must reach the leader site's revision, which this node learns from replication or from a freshness watermark.
    private long Heard(ServedTable table) => gate.CanWrite(table)
        ? table.Group.Reader.Revision
        : Math.Min(Pulled(table.Group.GroupId), table.Freshness.Latest?.Revision ?? Arrival.Unknown);

    // Go Regatta's list of tables has no revisions, so the catalogue counts as fetched once all listed tables have been created here.
    private long HeardOfCatalogue() =>
        leadership.Leads || (catalogue.FollowsGoRegatta && Pulled(CatalogueKeys.CatalogueGroup) < Arrival.Unknown)
            ? catalogue.Group.Reader.Revision
            : Pulled(CatalogueKeys.CatalogueGroup);

    /// <summary>
    /// Returns the table's revision at the leader site, as this node last learned it through replication, or <c>Arrival.Unknown</c>. The
    /// revision is returned even if the leader site has since become unreachable.
    /// </summary>
    private long Pulled(long groupId) =>
        follower.Status(groupId) is { } status && (status.State == PullState.Following || status.LeaderSiteRevision > 0)
            ? status.LeaderSiteRevision
            : Arrival.Unknown;
}
