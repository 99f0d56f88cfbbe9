using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Protocol.Replication;
using Regatta.Server.Leadership;
using Regatta.Server.Membership;

namespace Regatta.Api.Replication;

internal sealed class ReplicationMetadataService(SiteRequestHandler requests, LeaseHandover leases)
    : Protocol.Replication.Metadata.MetadataBase
{
    public override Task<MetadataResponse> Get(MetadataRequest request, ServerCallContext context) =>
        requests.ListTablesAsync(IncomingGrpcCall.Of(context));

    public override Task<ProbeResponse> Probe(ProbeRequest request, ServerCallContext context) =>
        requests.ProbeWatermarksAsync(IncomingGrpcCall.Of(context), request);

    public override Task<OfferResponse> Offer(OfferRequest request, ServerCallContext context) =>
        requests.GetOfferAsync(IncomingGrpcCall.Of(context), request);

    public override Task<TraceResponse> Trace(TraceRequest request, ServerCallContext context) =>
        requests.TraceUpstreamsAsync(IncomingGrpcCall.Of(context), request);

    public override Task<Meeting> Meet(Meeting request, ServerCallContext context) =>
        requests.GossipAsync(IncomingGrpcCall.Of(context), request);

    public override Task<ReportReceipt> SendReports(ReportBatch request, ServerCallContext context) =>
        requests.ReceiveReportsAsync(IncomingGrpcCall.Of(context), request);

    public override Task<ReportList> ListReports(ReportQuery request, ServerCallContext context) =>
        requests.ListReportsAsync(IncomingGrpcCall.Of(context), request);

    public override Task<InventoryResponse> Inventory(InventoryRequest request, ServerCallContext context) =>
        requests.GetInventoryAsync(IncomingGrpcCall.Of(context), request);

    public override Task<RevokeResponse> Revoke(RevokeRequest request, ServerCallContext context) =>
        requests.ReplayRevocationsAsync(IncomingGrpcCall.Of(context), request);

    public override Task<VoteResponse> Vote(VoteRequest request, ServerCallContext context) =>
        requests.VoteAsync(IncomingGrpcCall.Of(context), request);

    public override Task<AppointResponse> Appoint(AppointRequest request, ServerCallContext context) =>
        requests.HandOverAsync(IncomingGrpcCall.Of(context), request);

    public override Task<LeaseTimesResponse> LeaseTimes(LeaseTimesRequest request, ServerCallContext context) =>
        Task.FromResult(leases.Answer(IncomingGrpcCall.Of(context), request));

    public override Task<BreakResponse> Break(BreakRequest request, ServerCallContext context) =>
        requests.BreakHistoryAsync(IncomingGrpcCall.Of(context), request);
}
