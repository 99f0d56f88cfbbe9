using Regatta.Protocol.Replication;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;

namespace Regatta.Server.Membership;

/// <summary>Replays the revocations that another site reports. Thread-safe.</summary>
internal sealed class RevocationRequestHandler(TableCatalogue catalogue, AccessWriter rules)
{
    public Task<RevokeResponse> HandleAsync(Call call, RevokeRequest request) => SiteRequests.MapInvalidDataAsync(async () =>
    {
        catalogue.ThrowIfOtherDeployment(request.HistoryId);
        return await rules.ReplayRevocationsAsync(call, request.Revocations);
    });
}
