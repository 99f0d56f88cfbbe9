using Regatta.Protocol.Replication;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Leadership.Witnesses;

namespace Regatta.Server.Promotions;

/// <summary>Answers other sites' requests for this node's vote and for a handover. Thread-safe.</summary>
internal sealed class PromotionRequestHandler(
    Authorizer access, TableCatalogue catalogue, ServedTables served, WitnessNodeVoter voter, HandoverHandler handover,
    CallDeadlinePool deadlines)
{
    public Task<VoteResponse> VoteAsync(Call call, VoteRequest request) => SiteRequests.MapInvalidDataAsync(() =>
    {
        access.Authorize(call, RequiredAccess.OfCallingSite(AccessRights.Promote));
        served.ThrowIfClosed();
        catalogue.ThrowIfOtherDeployment(request.HistoryId);
        return voter.HandleAsync(request, call.Cancellation);
    });

    public async Task<AppointResponse> HandOverAsync(Call call, AppointRequest request)
    {
        access.AuthorizeChangeByRemoteSite(call, AccessRights.Promote, $"the site '{request.Node?.SiteName.Abbreviate()}' is to lead");
        using CallDeadline deadline = deadlines.Start(call);
        return await SiteRequests.MapInvalidDataAsync(async () =>
        {
            catalogue.ThrowIfOtherDeployment(request.HistoryId);
            await handover.HandOverAsync(
                request.Node ?? throw ServerError.Invalid("the field 'node' must be set to a node of the site to promote").ToException(),
                call.CallingSite, deadline);
            return new AppointResponse();
        });
    }
}
