using Regatta.Core;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Replication.Staleness;

namespace Regatta.Server.Replication.Relays;

/// <summary>
/// Decides whether this node forwards a call for a site that cannot reach the leader site directly. The leader site then authorizes the
/// client, and checks the rights and allowed tables of every site that the call passed through. Thread-safe.
/// </summary>
internal sealed class CallRelayPolicy(
    Authorizer access, SiteLeadership leadership, TableCatalogue catalogue, ServedTables served, NodeStallDetector progress)
{
    private const int MaxHops = 8;

    /// <param name="hopCount">The number of relays that have already forwarded the call.</param>
    /// <param name="isClientCall">Whether the calling site acts on behalf of a client.</param>
    /// <returns>True if this node should forward the call, false if it should answer the call itself.</returns>
    /// <exception cref="ServerException">The call is refused.</exception>
    public bool ShouldForward(Call call, int hopCount, SiteEpoch followedEpoch, bool isClientCall)
    {
        // Refuse if the caller knows of a later promotion than this node does. We would otherwise forward the call to a former leader site.
        if (followedEpoch > leadership.LatestEpoch)
            throw ServerError.NotLeaderSite.ToException();
        if (leadership.IsLeaderSite || !catalogue.UpstreamKind.CanBeRelayed)
            return false;
        served.ThrowIfClosed();
        access.Authorize(call, RequiredAccess.OfCallingSite(isClientCall ? AccessRights.Forward : AccessRights.Follow));
        progress.ThrowIfCutOffFromOtherSites();
        if (hopCount < MaxHops)
            return true;
        throw ServerError.Unavailable(
            $"the call was forwarded through {MaxHops} relays without reaching the leader site; "
            + "use `regatta status` to check whether the relays follow each other in a loop").ToException();
    }
}
