using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Security;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;

namespace Regatta.Server.Promotions;

/// <summary>At the leader site: answers the calls of a follower site's <see cref="NewerDataReporter"/>. Thread-safe.</summary>
internal sealed class NewerDataRequestHandler(
    Authorizer access, TableCatalogue catalogue, ServedTables served, SiteLeadership leadership, InventoryComparison comparison,
    NewerDataHold hold, CallingNodes callers, CallerConsents consents, CallDeadlinePool deadlines)
{
    public Task<NewerDataReceipt> HandleAsync(Call call, NewerDataReport report) => SiteRequests.MapInvalidDataAsync(() =>
    {
        // Otherwise any edge site could stop all writes.
        access.Authorize(call, RequiredAccess.OfCallingSite(AccessRights.Promote));
        served.ThrowIfClosed();
        catalogue.ThrowIfOtherDeployment(report.HistoryId);
        if (!leadership.IsLeaderSite)
            throw ServerError.NotLeaderSite.ToException();
        if (report.Inventory is not null)
            return CompareAsync(call, report);
        if (report.Reply is not null)
            return callers.ReceiveAsync(report, call.Cancellation);
        return Task.FromResult(new NewerDataReceipt { WantsInventory = report.Node is { } node && consents.Awaits(node) });
    });

    private static void Validate(InventoryResponse inventory)
    {
        if (inventory is not { Node: { } node, Catalogue: not null } || !UntrustedText.IsSafeName(node.SiteName))
            throw new InvalidDataException("the inventory must have a catalogue, and a node with a printable site name");
        foreach (InventoryTable table in TableCopyRanking.AllRowsOf(inventory))
            _ = CommandProtoMapper.FromProto(table.Epoch);
    }

    private async Task<NewerDataReceipt> CompareAsync(Call call, NewerDataReport report)
    {
        InventoryResponse inventory = report.Inventory;
        Validate(inventory);
        string site = CallingNodes.SiteNameOf(inventory);
        SiteEpoch epoch = catalogue.Epoch;
        if (CommandProtoMapper.FromProto(inventory.Catalogue.Epoch) > epoch)
            throw ServerError.NotLeaderSite.ToException();
        if (!hold.Sites.Contains(site) && !await IsAheadAsync(call, inventory))
        {
            consents.Add(epoch.Number, inventory.Node);
            return new NewerDataReceipt();
        }

        hold.Add(epoch.Number, [site]);
        // The epoch has changed during the comparison.
        if (!hold.Sites.Contains(site))
            throw ServerError.NotLeaderSite.ToException();
        return await callers.ReceiveAsync(report, call.Cancellation);
    }

    private async Task<bool> IsAheadAsync(Call call, InventoryResponse inventory)
    {
        using CallDeadline deadline = deadlines.Start(call);
        try
        {
            if (await comparison.IsAheadAsync(inventory, onWaiting: static () => { }, deadline.Token) is { } isAhead)
                return isAhead;
        }
        catch (Exception e) when (e is OperationCanceledException or TableClosedException)
        {
            // The caller tries another node.
        }

        throw ServerError.Unavailable("this node cannot compare the revisions of all tables yet; try again").ToException();
    }
}
