using Regatta.Protocol.Peer;
using Regatta.Protocol.Replication;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Peers;

namespace Regatta.Server.Promotions;

/// <summary>Receives the calls of <see cref="InventoryPusher"/>. A push can stop a promotion, so it needs <c>promote</c>.</summary>
internal sealed class InventoryPushHandler(
    Authorizer access, TableCatalogue catalogue, ServedTables served, SharedAddressForwarder forwarder, PushedInventories pushed)
    : IPeerRequestHandler
{
    public IEnumerable<PeerRoute> Routes => [new(NodeRequest.RequestOneofCase.PushInventory, AddForwarded)];

    public Task<InventoryPushResponse> HandleAsync(Call call, InventoryPush push) => SiteRequests.MapInvalidDataAsync(async () =>
    {
        access.Authorize(call, RequiredAccess.OfCallingSite(AccessRights.Promote));
        served.ThrowIfClosed();
        catalogue.ThrowIfOtherDeployment(push.HistoryId);
        if (forwarder.IsForPeer(push.NodeId))
            return (await forwarder.ForwardAsync(push.NodeId, new() { PushInventory = push }, call.Cancellation)).PushInventory;
        return pushed.Add(push);
    });

    private NodeResponse AddForwarded(NodeRequest request) => new() { PushInventory = pushed.Add(request.PushInventory) };
}
