using Regatta.Protocol.Replication;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;

namespace Regatta.Server.Replication.Relays;

/// <summary>Answers the requests of sites that look for an upstream. Thread-safe.</summary>
internal sealed class RelayRequestHandler(
    TableCatalogue catalogue, ServedTables served, UpstreamOfferExchange offers, ReplicationCycleDetector cycles)
{
    public Task<OfferResponse> GetOfferAsync(Call call, OfferRequest request) => SiteRequests.MapInvalidDataAsync(() =>
    {
        served.ThrowIfClosed();
        catalogue.ThrowIfOtherDeployment(request.HistoryId);
        return Task.FromResult(offers.Handle(call, request));
    });

    public Task<TraceResponse> TraceUpstreamsAsync(Call call, TraceRequest request) => cycles.HandleAsync(request, call.Cancellation);
}
