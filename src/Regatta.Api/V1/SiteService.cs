using Grpc.Core;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Server;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Events;
using Regatta.Server.Health.Checks;
using Regatta.Server.Health.Reports;
using Regatta.Server.Leadership;
using Regatta.Server.Leadership.Witnesses;
using Regatta.Server.Operations.Admin;
using Regatta.Server.Operations.Diagnostics;
using Regatta.Server.Peers;
using Regatta.Server.Promotions;

namespace Regatta.Api.V1;

internal sealed class SiteService(
    TableMaintenance maintenance, SitePromoter promotion, MembershipAdmin changes, SiteHealthQueries reports, HealthRequestHandler health,
    NodeStatusHandler status, RevisionPropagationCheck revisions, RecentMetrics metrics, ClusterEventTimeline timeline,
    WitnessAdmin witnesses, Authorizer access, SiteLeadership leadership)
    : Site.SiteBase
{
    public override async Task<MoveLeaderResponse> MoveLeader(MoveLeaderRequest request, ServerCallContext context) => new()
    {
        Header =
            V1ResponseMapper.ToResponseHeader(await maintenance.MoveLeaderAsync(CheckExpectedSite(context), request.Table, request.NodeId)),
        Leader = request.NodeId,
    };

    public override async Task<TableHashResponse> TableHash(TableHashRequest request, ServerCallContext context)
    {
        (ReplyHeader header, ReplicaHashes[] nodes) =
            await maintenance.HashAsync(IncomingGrpcCall.Of(context), request.Table, request.Revision);
        return new TableHashResponse
        {
            Header = V1ResponseMapper.ToResponseHeader(header),
            Nodes = { nodes.Select(static node => node.ToMessage()) },
        };
    }

    public override Task<FollowingResponse> Following(FollowingRequest request, ServerCallContext context) =>
        maintenance.GetReplicationStatusAsync(CheckExpectedSite(context));

    public override async Task<AdoptResponse> Adopt(AdoptRequest request, ServerCallContext context) =>
        new()
        {
            Header = V1ResponseMapper.ToResponseHeader(
            await maintenance.AdoptLeaderSiteCopyAsync(CheckExpectedSite(context), request.Table, request.Wait))
        };

    public override Task<PromoteResponse> Promote(PromoteRequest request, ServerCallContext context) =>
        promotion.PromoteAsync(CheckExpectedSite(context), request);

    public override Task<PromotionPlan> PlanPromotion(PlanPromotionRequest request, ServerCallContext context) =>
        promotion.PlanAsync(CheckExpectedSite(context), request);

    public override Task<WitnessesResponse> Witnesses(WitnessesRequest request, ServerCallContext context) =>
        witnesses.ListOrChangeAsync(IncomingGrpcCall.Of(context), request);

    public override async Task<ChangeNodeResponse> ChangeNode(ChangeNodeRequest request, ServerCallContext context)
    {
        await changes.ChangeNodeAsync(CheckExpectedSite(context), request);
        return new ChangeNodeResponse { Nodes = { changes.List() } };
    }

    public override Task<NodesResponse> Nodes(NodesRequest request, ServerCallContext context)
    {
        access.AuthorizeListing(CheckExpectedSite(context));
        return Task.FromResult(new NodesResponse { Nodes = { changes.List() } });
    }

    public override Task<SitesResponse> Sites(SitesRequest request, ServerCallContext context)
    {
        access.AuthorizeListing(IncomingGrpcCall.Of(context));
        return reports.ListAsync(context.CancellationToken);
    }

    public override Task<HealthResponse> Health(HealthRequest request, ServerCallContext context) =>
        health.RunAsync(IncomingGrpcCall.Of(context), request.Sites);

    public override Task<HotKeysResponse> HotKeys(HotKeysRequest request, ServerCallContext context) =>
        status.GetHotKeysAsync(IncomingGrpcCall.Of(context));

    public override Task<RevisionSitesResponse> RevisionSites(RevisionSitesRequest request, ServerCallContext context) =>
        revisions.WaitForSitesAsync(IncomingGrpcCall.Of(context), request);

    public override Task<RecentMetricsResponse> RecentMetrics(RecentMetricsRequest request, ServerCallContext context)
    {
        access.AuthorizeListing(IncomingGrpcCall.Of(context));
        return Task.FromResult(metrics.Read());
    }

    public override Task<TimelineResponse> Timeline(TimelineRequest request, ServerCallContext context) =>
        timeline.ReadAsync(IncomingGrpcCall.Of(context));

    public override async Task Surplus(
        SurplusRequest request, IServerStreamWriter<SurplusResponse> responseStream, ServerCallContext context)
    {
        await foreach (var (table, writes, isIncomplete) in
            maintenance.ReadDiscardedWritesAsync(IncomingGrpcCall.Of(context), request.Table))
        {
            SurplusResponse page = new() { IncompleteTable = isIncomplete ? table : "" };
            page.Writes.AddRange(writes.Select(write => ToMessage(table, write)));
            await responseStream.WriteAsync(page, context.CancellationToken);
        }
    }

    /// <summary>For the calls that change this site, and those that plan such a change.</summary>
    /// <exception cref="ServerException">The caller expects another site.</exception>
    private IncomingGrpcCall CheckExpectedSite(ServerCallContext context)
    {
        IncomingGrpcCall call = IncomingGrpcCall.Of(context);
        if (call.ExpectedSite is not { } expected || expected == CommandProtoMapper.Id(leadership.SiteId).ToBase64())
            return call;
        throw ServerError.FailedPrecondition("the call is meant for another site; use an address that leads to only one site")
            .ToException();
    }

    private static SurplusWrite ToMessage(string table, WatchEvent write)
    {
        SurplusWrite message = new() { Table = table, Revision = (ulong)write.Revision, Key = WireBytes.Wrap(write.Key) };
        if (!write.IsDelete)
            message.Value = WireBytes.Wrap(write.Value);
        return message;
    }
}
