using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Protocol.Replication;
using Regatta.Server.Health.Reports;
using Regatta.Server.Leadership;
using Regatta.Server.Membership;
using Regatta.Server.Membership.Joining;
using Regatta.Server.Promotions;
using Regatta.Server.Promotions.Gossip;
using Regatta.Server.Replication.Feed;
using Regatta.Server.Replication.Relays;

namespace Regatta.Api.Replication;

/// <summary>Passes each control request from another site to the handler of its subsystem.</summary>
/// <remarks>
/// Before a method runs, <see cref="ReplicationPortAdmission"/> has checked that the calling site has the <c>follow</c> right. The
/// handlers of <see cref="Meet"/> and <see cref="Inventory"/> check it themselves.
/// </remarks>
internal sealed class ReplicationMetadataService(
    NewerDataRequestHandler newerData,
    TableRequestHandler tables, RelayRequestHandler relays, GossipRequestHandler gossip, DownstreamReportHandler reports,
    InventoryRequestHandler inventory, RevocationRequestHandler revocations, PromotionRequestHandler promotions,
    HistoryBreakRequestHandler breaks, LeaseHandover leases, InventoryPushHandler pushes)
    : Protocol.Replication.Metadata.MetadataBase
{
    public override Task<MetadataResponse> Get(MetadataRequest request, ServerCallContext context) =>
        tables.ListTablesAsync(IncomingGrpcCall.Of(context));

    public override Task<ProbeResponse> Probe(ProbeRequest request, ServerCallContext context) =>
        tables.ProbeWatermarksAsync(IncomingGrpcCall.Of(context), request);

    public override Task<OfferResponse> Offer(OfferRequest request, ServerCallContext context) =>
        relays.GetOfferAsync(IncomingGrpcCall.Of(context), request);

    public override Task<TraceResponse> Trace(TraceRequest request, ServerCallContext context) =>
        relays.TraceUpstreamsAsync(IncomingGrpcCall.Of(context), request);

    public override Task<Meeting> Meet(Meeting request, ServerCallContext context) =>
        gossip.HandleAsync(IncomingGrpcCall.Of(context), request);

    public override Task<ReportReceipt> SendReports(ReportBatch request, ServerCallContext context) =>
        SiteRequests.MapInvalidDataAsync(() => Task.FromResult(reports.Receive(IncomingGrpcCall.Of(context), request)));

    public override Task<ReportList> ListReports(ReportQuery request, ServerCallContext context) =>
        reports.ListAsync(IncomingGrpcCall.Of(context), request);

    public override Task<InventoryResponse> Inventory(InventoryRequest request, ServerCallContext context) =>
        inventory.HandleAsync(IncomingGrpcCall.Of(context), request);

    public override Task<InventoryPushResponse> PushInventory(InventoryPush request, ServerCallContext context) =>
        pushes.HandleAsync(IncomingGrpcCall.Of(context), request);

    public override Task<RevokeResponse> Revoke(RevokeRequest request, ServerCallContext context) =>
        revocations.HandleAsync(IncomingGrpcCall.Of(context), request);

    public override Task<VoteResponse> Vote(VoteRequest request, ServerCallContext context) =>
        promotions.VoteAsync(IncomingGrpcCall.Of(context), request);

    public override Task<AppointResponse> Appoint(AppointRequest request, ServerCallContext context) =>
        promotions.HandOverAsync(IncomingGrpcCall.Of(context), request);

    public override Task<LeaseTimesResponse> LeaseTimes(LeaseTimesRequest request, ServerCallContext context) =>
        Task.FromResult(leases.Answer(IncomingGrpcCall.Of(context), request));

    public override Task<BreakResponse> Break(BreakRequest request, ServerCallContext context) =>
        breaks.HandleAsync(IncomingGrpcCall.Of(context), request);

    public override Task<NewerDataReceipt> ReportNewerData(NewerDataReport request, ServerCallContext context) =>
        newerData.HandleAsync(IncomingGrpcCall.Of(context), request);
}
