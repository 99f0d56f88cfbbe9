using Google.Protobuf;
using Regatta.Protocol.V1Ext;

namespace Regatta.Client;

/// <summary>
/// Client for the Site service, which administers a site as a whole. Any node can answer. The calls are idempotent, so they are retried on
/// the next endpoint if a node is unavailable. Throws the same exceptions as <see cref="KeyValueCalls"/>.
/// </summary>
public sealed class SiteCalls
{
    private const int MaxWaitPerRequestMs = 1000;

    private readonly FailoverCallRunner _runner;

    internal SiteCalls(FailoverCallRunner runner) => _runner = runner;

    /// <summary>Transfers a table's Raft leadership to a node, and completes when that node is the leader.</summary>
    public Task<MoveLeaderResponse> MoveLeaderAsync(string table, ulong nodeId, CancellationToken token)
    {
        MoveLeaderRequest request = new() { Table = ByteString.CopyFromUtf8(table), NodeId = nodeId };
        return _runner.WriteAsync((invoker, options) => new Site.SiteClient(invoker).MoveLeaderAsync(request, options), token);
    }

    /// <summary>Asks every node of the site to hash its copy of a table at the same revision, so that the copies can be compared.</summary>
    /// <param name="revision">The revision to hash, or 0 for the latest.</param>
    public Task<TableHashResponse> TableHashAsync(string table, ulong revision, CancellationToken token)
    {
        TableHashRequest request = new() { Table = ByteString.CopyFromUtf8(table), Revision = revision };
        return _runner.ReadAsync((invoker, options) => new Site.SiteClient(invoker).TableHashAsync(request, options), token);
    }

    /// <summary>
    /// Replaces a follower site's copy of a table with the leader site's copy, and waits until that is done. Use this when replication has
    /// stopped because the leader site was restored from an older backup.
    /// </summary>
    public Task<AdoptResponse> AdoptAsync(string table, CancellationToken token)
    {
        AdoptRequest request = new() { Table = ByteString.CopyFromUtf8(table), Wait = true };
        return _runner.WriteAsync((invoker, options) => new Site.SiteClient(invoker).AdoptAsync(request, options), token);
    }

    /// <summary>Makes a follower site the leader site. Completes when it accepts writes to all tables.</summary>
    public Task<PromoteResponse> PromoteAsync(PromoteRequest request, CancellationToken token) =>
        _runner.ReadAsync((invoker, options) => new Site.SiteClient(invoker).PromoteAsync(request, options), token);

    /// <summary>Previews a forced promotion of this site. It queries all other sites, but changes nothing.</summary>
    public Task<PromotionPlan> PlanPromotionAsync(PlanPromotionRequest request, CancellationToken token) =>
        _runner.ReadAsync((invoker, options) => new Site.SiteClient(invoker).PlanPromotionAsync(request, options), token);

    /// <summary>
    /// Lists or changes the witness sites. A change must be sent to the leader site, takes about eight seconds, and is safe to repeat.
    /// </summary>
    public Task<WitnessesResponse> WitnessesAsync(WitnessesRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Site.SiteClient(invoker).WitnessesAsync(request, options), token);

    /// <summary>Adds a node to the site, changes a node's address, or removes a node.</summary>
    /// <param name="address">The HOST:PORT at which peers reach the node, or empty to remove the node.</param>
    public Task<ChangeNodeResponse> ChangeNodeAsync(ulong nodeId, string address, CancellationToken token) =>
        _runner.WriteAsync(
            (invoker, options) => new Site.SiteClient(invoker).ChangeNodeAsync(new() { NodeId = nodeId, Address = address }, options),
            token);

    /// <summary>Lists the nodes of the site.</summary>
    public Task<NodesResponse> NodesAsync(CancellationToken token) =>
        _runner.ReadAsync(static (invoker, options) => new Site.SiteClient(invoker).NodesAsync(new(), options), token);

    /// <summary>Lists, in pages, the writes that this site discarded because a newly promoted leader site did not have them.</summary>
    /// <param name="table">The name of a table, or empty for all tables.</param>
    public IAsyncEnumerable<SurplusResponse> SurplusAsync(string table, CancellationToken token) =>
        _runner.StreamAsync((invoker, options) => new Site.SiteClient(invoker).Surplus(new() { Table = table }, options), token);

    /// <summary>Checks the health of all sites, and returns any problems found.</summary>
    public Task<HealthResponse> HealthAsync(CancellationToken token) => HealthAsync([], token);

    /// <summary>Checks the health of the given sites and of the site that answers.</summary>
    /// <param name="sites">Site names, or prefixes followed by *. If empty, all sites are checked.</param>
    public Task<HealthResponse> HealthAsync(IEnumerable<string> sites, CancellationToken token)
    {
        HealthRequest request = new() { Sites = { sites } };
        return _runner.ReadAsync((invoker, options) => new Site.SiteClient(invoker).HealthAsync(request, options), token);
    }

    /// <summary>
    /// Waits until the given sites have replicated a table up to the given revision. On timeout,
    /// <see cref="RevisionSitesResponse.IsConfirmed"/> is false, and the reply gives the reason for each site.
    /// </summary>
    /// <param name="revision">The revision to wait for, or 0 for the latest revision at the node that answers.</param>
    /// <param name="sites">
    /// Site names, or prefixes followed by *; empty for all sites. Each must match a site that is allowed to store the table.
    /// </param>
    public async Task<RevisionSitesResponse> WaitForSitesAsync(
        string table, ulong revision, IEnumerable<string> sites, TimeSpan timeout, CancellationToken token)
    {
        RevisionSitesRequest request = new() { Table = ByteString.CopyFromUtf8(table), Revision = revision, Sites = { sites } };
        TimeProvider clock = _runner.Clock;
        long startedAt = clock.GetTimestamp();
        while (true)
        {
            // Wait in several short calls instead of one long one, to notice a node that stops answering.
            request.WaitMs = (uint)Math.Clamp((timeout - clock.GetElapsedTime(startedAt)).TotalMilliseconds, 0, MaxWaitPerRequestMs);
            RevisionSitesResponse reply =
                await _runner.ReadAsync((invoker, options) => new Site.SiteClient(invoker).RevisionSitesAsync(request, options), token)
                    .ConfigureAwait(false);
            if (reply.IsConfirmed || clock.GetElapsedTime(startedAt) >= timeout)
                return reply;
            request.Revision = reply.Revision;
        }
    }

    /// <summary>Lists the most frequently read and written keys at this site.</summary>
    public Task<HotKeysResponse> HotKeysAsync(CancellationToken token) =>
        _runner.ReadAsync(static (invoker, options) => new Site.SiteClient(invoker).HotKeysAsync(new(), options), token);

    /// <summary>Lists the latest status report of every known site, starting with the site that the client is connected to.</summary>
    public Task<SitesResponse> SitesAsync(CancellationToken token) =>
        _runner.ReadAsync(static (invoker, options) => new Site.SiteClient(invoker).SitesAsync(new(), options), token);

    /// <summary>Gets the replication status of a follower site's tables.</summary>
    public Task<FollowingResponse> FollowingAsync(CancellationToken token) =>
        _runner.ReadAsync(static (invoker, options) => new Site.SiteClient(invoker).FollowingAsync(new(), options), token);

    /// <summary>Lists the elections, promotions and releases that the answering node knows.</summary>
    internal Task<TimelineResponse> GetTimelineAsync(CancellationToken token) =>
        _runner.ReadAsync(static (invoker, options) => new Site.SiteClient(invoker).TimelineAsync(new(), options), token);

    /// <summary>Gets the answering node's load during the last hour.</summary>
    internal Task<RecentMetricsResponse> GetRecentMetricsAsync(CancellationToken token) =>
        _runner.ReadAsync(static (invoker, options) => new Site.SiteClient(invoker).RecentMetricsAsync(new(), options), token);
}
