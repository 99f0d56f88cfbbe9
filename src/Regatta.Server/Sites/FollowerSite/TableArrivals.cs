using Microsoft.Extensions.Logging;
using Regatta.Protocol.Peer;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Sites.Members;

namespace Regatta.Server.Sites.FollowerSite;

/// <summary>
/// Finds out from which revision the catalogue and each missing table are complete (see <see cref="Arrival"/>). Any revision counts that
/// the leader site has reported, or at which another node is complete. Thread-safe.
/// </summary>
internal sealed class TableArrivals(
    ArrivalStore store, ServedTables served, TableCatalogue catalogue, SiteFollower follower, SiteLeadership leadership, SiteRpc rpc,
    TimeProvider time, ILogger<TableArrivals> logger)
{
    private const int MostNames = 10;

    // A small table arrives within this time after it was opened, so reads wait for it.
    private static readonly TimeSpan Grace = TimeSpan.FromSeconds(5);

    private static readonly TimeSpan AskTimeout = TimeSpan.FromMilliseconds(500);
    private static readonly TimeSpan GraceInterval = TimeSpan.FromMilliseconds(10);
    private static readonly TimeSpan Interval = TimeSpan.FromMilliseconds(200);

    private readonly long _started = time.GetTimestamp();
    private volatile bool _hadAll = !store.IsNew;

    /// <summary>The tables that have not arrived.</summary>
    public IEnumerable<ServedTable> Missing => served.Snapshot.Tables.Where(static table => !table.HasArrived);

    /// <summary>
    /// Why a new node is not ready. Empty for good once it has had all tables: one new large table must not take every site out of its load
    /// balancer.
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

    /// <summary>How long a read should still wait for a table that has not arrived; zero or less: not at all.</summary>
    public TimeSpan GraceLeft(ServedTable table) => Grace - time.GetElapsedTime(table.Opened);

    /// <summary>Runs until it is cancelled.</summary>
    public Task RunAsync(CancellationToken cancellationToken) =>
        WorkLoop.RunAsync(AskAsync, [served.Published, leadership.Changed], time, logger, cancellationToken);

    /// <summary>Answers another node of this site.</summary>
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
        // An older snapshot may take a fetched table below its arrival without any change of the catalogue.
        bool hasCreatedAll = leadership.Leads && served.Snapshot.Tables.All(static table => table.Arrival.Revision == 0);
        return hasCreatedAll ? Timeout.InfiniteTimeSpan : NextChange.Unsignalled;
    }

    // A table in which this site's epoch has begun has everything before it. Watermarks also come if another node pulls the table.
    private long Heard(ServedTable table) => leadership.Accepts(table)
        ? table.Group.Reader.Revision
        : Math.Min(Pulled(table.Group.GroupId), table.Freshness.Latest?.Revision ?? Arrival.Unknown);

    // Go Regatta's list of tables has no revisions: it is complete when all listed tables were created here.
    private long HeardOfCatalogue() =>
        leadership.Leads || (catalogue.FollowsGoRegatta && Pulled(CatalogueKeys.CatalogueGroup) < Arrival.Unknown)
            ? catalogue.Group.Reader.Revision
            : Pulled(CatalogueKeys.CatalogueGroup);

    /// <summary>The leader site's revision, if this node pulls the group. The last one counts, also if that site is lost now.</summary>
    private long Pulled(long groupId) =>
        follower.Status(groupId) is { } status && (status.State == PullState.Following || status.LeaderSiteRevision > 0)
            ? status.LeaderSiteRevision
            : Arrival.Unknown;
}
