using Regatta.Protocol.Replication;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Leadership;

/// <summary>Creates a history break in a table at another site's request. Thread-safe.</summary>
internal sealed class HistoryBreakRequestHandler(
    Authorizer access, TableCatalogue catalogue, ServedTables served, SiteLeadership leadership, WriteGate gate,
    HistoryBreakProposer breaks, CallDeadlinePool deadlines)
{
    public async Task<BreakResponse> HandleAsync(Call call, BreakRequest request)
    {
        access.Authorize(call, RequiredAccess.Replicate(request.Table.DecodeName()));
        access.AuthorizeChangeByRemoteSite(call, AccessRights.Follow, $"a history break in {request.Table.DecodeName()}");
        using CallDeadline deadline = deadlines.Start(call);
        return await SiteRequests.MapInvalidDataAsync(async () =>
        {
            catalogue.ThrowIfOtherDeployment(request.HistoryId);
            // Require the table to be writable here, unless this site has handed over its leadership. In that case it cannot create a
            // history break, but the request must still succeed if the break already exists, because the new leader site has no other site
            // to ask.
            ServedTable table = served.Get(request.Table);
            if (leadership.Role != SiteRole.HandedOver)
                gate.ThrowUnlessWritable(table);
            await breaks.EnsureBreakAboveAsync(
                table, request.Above, access.Allows(call, RequiredAccess.OfCallingSite(AccessRights.Promote)), deadline);
            return new BreakResponse();
        });
    }
}
