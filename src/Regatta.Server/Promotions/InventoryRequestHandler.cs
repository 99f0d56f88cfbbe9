using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Replication.FollowerSite;

namespace Regatta.Server.Promotions;

/// <summary>Tells another site which revisions this site's tables have reached. Thread-safe.</summary>
internal sealed class InventoryRequestHandler(
    Authorizer access, TableCatalogue catalogue, ServedTables served, SiteLeadership leadership, SiteNodeRegistry registry,
    TableRevisionInventory inventory, UpstreamRoutes routes)
{
    /// <summary>The method name of calls to <see cref="HandleAsync"/>, which checks the caller's <c>follow</c> right itself.</summary>
    public const string MethodName = "Metadata.Inventory";

    public Task<InventoryResponse> HandleAsync(Call call, InventoryRequest request)
    {
        served.ThrowIfClosed();
        if (IsFromLeaderSite(call, request))
            access.AdmitLeaderSite(call);
        else
            access.AdmitSite(call);
        if (request.HistoryId != CommandProtoMapper.Id(catalogue.HistoryId))
            throw catalogue.OtherDeploymentError();
        return inventory.HandleAsync(request, access.GetReplicableTableFilter(call), call.Cancellation);
    }

    // A recovered site has the former leader site's certificates, but another id.
    private bool IsFromLeaderSite(Call call, InventoryRequest request)
    {
        if (request.LeaderSite.IsEmpty || access.CanSiteFollow(call))
            return false;
        if (call.ForwardingPath is not [{ HasServerCertificate: true, IsAuthenticated: true } caller])
            return false;
        // Epoch 0 names no site. A refusal would hold the caller's writes even if this node then fell silent.
        Guid? knownLeader = leadership.LatestEpoch is { Number: > 0 } epoch ? epoch.Site : routes.FirstLeaderSite;
        if (knownLeader is not { } leader)
            throw ServerError.Unavailable("this node does not know its leader site's id yet; try again").ToException();
        return request.LeaderSite == CommandProtoMapper.Id(leader)
            && registry.NodesOf(leader).Any(node => node.ProvenIdentity.JoinNames() == caller.JoinNames());
    }
}
