using Google.Protobuf;
using Regatta.Protocol.V1Ext;

namespace Regatta.Client;

/// <summary>
/// Client for the Site service: administrative calls that involve all nodes of a site; any node answers. All are idempotent, so they are
/// retried at the next endpoint if a node is unavailable. Throws the same exceptions as <see cref="KeyValueCalls"/>.
/// </summary>
public sealed class SiteCalls
{
    private const int LongestWaitMs = 1000;

    private readonly CallRunner _runner;

    internal SiteCalls(CallRunner runner) => _runner = runner;

    /// <summary>Completes when the node leads the table's group.</summary>
    public Task<MoveLeaderResponse> MoveLeaderAsync(string table, ulong nodeId, CancellationToken token)
    {
        MoveLeaderRequest request = new() { Table = ByteString.CopyFromUtf8(table), NodeId = nodeId };
        return _runner.ReadAsync((invoker, options) => new Site.SiteClient(invoker).MoveLeaderAsync(request, options), token);
    }

    /// <summary>Every node's hashes of a table.</summary>
    /// <param name="revision">0: the newest.</param>
    public Task<TableHashResponse> TableHashAsync(string table, ulong revision, CancellationToken token)
    {
        TableHashRequest request = new() { Table = ByteString.CopyFromUtf8(table), Revision = revision };
        return _runner.ReadAsync((invoker, options) => new Site.SiteClient(invoker).TableHashAsync(request, options), token);
    }

    /// <summary>
    /// Replaces a follower site's table with the leader site's, and completes when that is done. Needed if the table is fenced because the
    /// leader site was restored from an older backup.
    /// </summary>
    public Task<AdoptResponse> AdoptAsync(string table, CancellationToken token)
    {
        AdoptRequest request = new() { Table = ByteString.CopyFromUtf8(table), Wait = true };
        return _runner.ReadAsync((invoker, options) => new Site.SiteClient(invoker).AdoptAsync(request, options), token);
    }

    /// <summary>Makes a follower site the leader site. Completes when it accepts writes to all tables.</summary>
    public Task<PromoteResponse> PromoteAsync(PromoteRequest request, CancellationToken token) =>
        _runner.ReadAsync((invoker, options) => new Site.SiteClient(invoker).PromoteAsync(request, options), token);

    /// <summary>What a forced promotion of this site would do. Asks all other sites, and changes nothing.</summary>
    public Task<PromotionPlan> PlanPromotionAsync(PlanPromotionRequest request, CancellationToken token) =>
        _runner.ReadAsync((invoker, options) => new Site.SiteClient(invoker).PlanPromotionAsync(request, options), token);

    /// <summary>Lists the witnesses, or changes them at the leader site. A change takes about eight seconds, and can be repeated.</summary>
    public Task<WitnessesResponse> WitnessesAsync(WitnessesRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Site.SiteClient(invoker).WitnessesAsync(request, options), token);

    /// <summary>Adds a node to the site, gives one another address, or removes one.</summary>
    /// <param name="address">HOST:PORT for the other nodes; empty: the node is removed.</param>
    public Task<ChangeNodeResponse> ChangeNodeAsync(ulong nodeId, string address, CancellationToken token) =>
        _runner.ReadAsync(
            (invoker, options) => new Site.SiteClient(invoker).ChangeNodeAsync(new() { NodeId = nodeId, Address = address }, options),
            token);

    /// <summary>The nodes of the site.</summary>
    public Task<NodesResponse> NodesAsync(CancellationToken token) =>
        _runner.ReadAsync(static (invoker, options) => new Site.SiteClient(invoker).NodesAsync(new(), options), token);

    /// <summary>The writes that the node's site gave up when another one became the leader site, in pages.</summary>
    /// <param name="table">Empty: all tables.</param>
    public IAsyncEnumerable<SurplusResponse> SurplusAsync(string table, CancellationToken token) =>
        _runner.StreamAsync((invoker, options) => new Site.SiteClient(invoker).Surplus(new() { Table = table }, options), token);

    /// <summary>Whether all sites are healthy, and what is wrong if they are not.</summary>
    public Task<HealthResponse> HealthAsync(CancellationToken token) => HealthAsync([], token);

    /// <summary>Whether the site that answers and these sites are healthy.</summary>
    /// <param name="sites">Names, or prefixes followed by *. Empty: all sites.</param>
    public Task<HealthResponse> HealthAsync(IEnumerable<string> sites, CancellationToken token)
    {
        HealthRequest request = new() { Sites = { sites } };
        return _runner.ReadAsync((invoker, options) => new Site.SiteClient(invoker).HealthAsync(request, options), token);
    }

    /// <summary>
    /// Waits until sites have a revision of a table. When the time is up, <see cref="RevisionSitesResponse.IsConfirmed"/> is false, and the
    /// reply says why for each site.
    /// </summary>
    /// <param name="revision">0: the latest revision of the node that answers.</param>
    /// <param name="sites">Names, or prefixes followed by *. Each must match a site that may have the table. Empty: all sites.</param>
    public async Task<RevisionSitesResponse> WaitForSitesAsync(
        string table, ulong revision, IEnumerable<string> sites, TimeSpan timeout, CancellationToken token)
    {
        RevisionSitesRequest request = new() { Table = ByteString.CopyFromUtf8(table), Revision = revision, Sites = { sites } };
        TimeProvider clock = _runner.Clock;
        long began = clock.GetTimestamp();
        while (true)
        {
            // Short calls, so that a node that stops answering is noticed.
            request.WaitMs = (uint)Math.Clamp((timeout - clock.GetElapsedTime(began)).TotalMilliseconds, 0, LongestWaitMs);
            RevisionSitesResponse reply =
                await _runner.ReadAsync((invoker, options) => new Site.SiteClient(invoker).RevisionSitesAsync(request, options), token)
                    .ConfigureAwait(false);
            if (reply.IsConfirmed || clock.GetElapsedTime(began) >= timeout)
                return reply;
            request.Revision = reply.Revision;
        }
    }

    /// <summary>The keys that have the most calls at this site.</summary>
    public Task<HotKeysResponse> HotKeysAsync(CancellationToken token) =>
        _runner.ReadAsync(static (invoker, options) => new Site.SiteClient(invoker).HotKeysAsync(new(), options), token);

    /// <summary>The state of all sites, each as it reports itself; the answering one first.</summary>
    public Task<SitesResponse> SitesAsync(CancellationToken token) =>
        _runner.ReadAsync(static (invoker, options) => new Site.SiteClient(invoker).SitesAsync(new(), options), token);

    /// <summary>Replication status of a follower site's tables.</summary>
    public Task<FollowingResponse> FollowingAsync(CancellationToken token) =>
        _runner.ReadAsync(static (invoker, options) => new Site.SiteClient(invoker).FollowingAsync(new(), options), token);
}
