using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Replication.Freshness;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Health;
using Regatta.Server.Leadership;
using Regatta.Server.Leadership.Witnesses;
using Regatta.Server.Promotions;
using Regatta.Server.Replication.FollowerSite;
using Regatta.Server.Replication.Relays;
using Regatta.Server.Replication.Routing;
using Regatta.Server.Replication.Staleness;

namespace Regatta.Server.Membership;

/// <summary>
/// Answers control requests from other sites. These cover the list of tables, freshness watermarks, which site leads, status reports and
/// handovers. Table contents are sent by <c>ReplicationSource</c> instead. Thread-safe.
/// </summary>
/// <remarks>
/// Before a method runs, <see cref="Authorizer.AdmitSite"/> has checked that the calling site has the <c>follow</c> right.
/// The exceptions are <see cref="GossipMethod"/> and <see cref="InventoryMethod"/>.
/// </remarks>
internal sealed class SiteRequestHandler(
    Authorizer access, SessionConsistency sessions, TableCatalogue catalogue, ServedTables served, SiteLeadership leadership,
    WriteGate gate, EpochGossip gossip, HandoverHandler handover, TableRevisionInventory inventory, HistoryBreakProposer breaks,
    AccessWriter rules, SitePlacements placements, UpstreamOfferExchange offers, ReplicationCycleDetector cycles, WitnessNodeVoter voter,
    HealthReportCache latestReports, DownstreamReportHandler reports, WatermarkMessages messages, CallDeadlinePool deadlines,
    UpstreamRoutes routes, TimeProvider time)
{
    /// <summary>
    /// The method name (<see cref="Call.MethodName"/>) of calls to <see cref="GossipAsync"/>. These calls skip the usual check of the
    /// caller's <c>follow</c> right, because the method checks the right itself.
    /// </summary>
    public const string GossipMethod = "Metadata.Meet";

    /// <summary>The method name of calls to <see cref="GetInventoryAsync"/>, which also checks the caller's right itself.</summary>
    public const string InventoryMethod = "Metadata.Inventory";

    /// <summary>
    /// Checks that the site that forwarded a call is allowed to replicate the table, and that its copy has the same history as ours.
    /// </summary>
    public async Task AdmitForwardedCallAsync(Call call, ByteString table)
    {
        // Authorize first, because checking the session token could reveal the table's history to an unauthorized caller.
        access.Authorize(call, RequiredAccess.Replicate(table.DecodeName()));
        await sessions.WaitForSessionTableAsync(call, table);
    }

    public async Task<MetadataResponse> ListTablesAsync(Call call)
    {
        served.ThrowIfNoCatalogue();
        if (catalogue.FollowsGoRegatta)
            throw ServerError.FailedPrecondition(
                "cannot replicate from the upstream site, because it still follows Go Regatta; promote the upstream site first, "
                    + "or point your site's replication.leader-address at another site").ToException();
        using CallDeadline deadline = deadlines.Start(call);
        await catalogue.Group.ReadBarrierOrThrowAsync(deadline);
        CatalogueState state = catalogue.Read();
        MetadataResponse reply = new() { HistoryId = CommandProtoMapper.Id(catalogue.HistoryId), FormatVersion = FormatVersion.Current };
        foreach (string name in state.Tables.Select(static table => table.Name).Where(access.GetReplicableTableFilter(call))
            .Order(StringComparer.Ordinal))
            reply.Tables.Add(new Table { Name = name, Type = Table.Types.Type.Replicated });
        return reply;
    }

    public async Task<ProbeResponse> ProbeWatermarksAsync(Call call, ProbeRequest request)
    {
        served.ThrowIfClosed();
        access.Authorize(call, RequiredAccess.Replicate(request.Table.DecodeName()));
        ServedTable table = served.Get(request.Table);
        using CallDeadline deadline = deadlines.Start(call);
        long receivedAt = time.GetTimestamp();
        await table.Group.ReadBarrierOrThrowAsync(deadline);
        if (!gate.CanWrite(table))
            throw ServerError.NotLeaderSite.ToException();
        FreshnessWatermark watermark = FreshnessWatermark.TryCreate(table.Group.Reader, receivedAt)
            ?? throw new ServerException(ErrorKind.Unavailable,
                "the leader site could not read the table's latest revision, because the table was closed, replaced or compacted "
                    + "during the call; try again");
        table.Freshness.AddLocalWatermark(watermark);
        return messages.Encode([(table, watermark)], receivedAt);
    }

    public async Task<Meeting> GossipAsync(Call call, Meeting request)
    {
        served.ThrowIfClosed();
        return await MapInvalidDataAsync(() =>
        {
            if (access.CheckAndAudit(call, []) is { } refusal)
            {
                bool isAuthenticated = refusal.Kind == ErrorKind.PermissionDenied
                    && call.ForwardingPath is [{ HasServerCertificate: true }];
                return Task.FromResult((isAuthenticated ? gossip.HandleUnauthorized(request) : null) ?? throw refusal.ToException());
            }

            access.AdmitSite(call);

            // If the caller is not allowed to act as the node named in its request, do not register that node. Still tell the caller which
            // site leads.
            if (request.Node is { } node && !placements.MayRegisterAs(call, node))
                request.Node = null;
            if (request.Node is { } caller)
            {
                latestReports.RecordCall(caller);
                // Two machines that run as one node would overwrite each other's address forever, and every site would get each change.
                if (latestReports.IsCloned(caller.Site) && IsRegistered(caller))
                    request.Node = null;
            }

            return gossip.HandleAsync(request, call.ForwardingPath, call.Cancellation);
        });
    }

    public Task<ReportReceipt> ReceiveReportsAsync(Call call, ReportBatch request) =>
        MapInvalidDataAsync(() => Task.FromResult(reports.Receive(call, request)));

    public Task<ReportList> ListReportsAsync(Call call, ReportQuery request) => reports.ListAsync(call, request);

    public Task<InventoryResponse> GetInventoryAsync(Call call, InventoryRequest request)
    {
        served.ThrowIfClosed();
        if (IsFromLeaderSite(call, request))
            access.AdmitLeaderSite(call);
        else
            access.AdmitSite(call);
        if (request.HistoryId != CommandProtoMapper.Id(catalogue.HistoryId))
            throw OtherDeploymentError();
        return inventory.HandleAsync(request, access.GetReplicableTableFilter(call), call.Cancellation);
    }

    // A recovered site has the former leader site's certificates, but another id.
    private bool IsFromLeaderSite(Call call, InventoryRequest request)
    {
        if (request.LeaderSite.IsEmpty || access.CanSiteFollow(call)
            || call.ForwardingPath is not [{ HasServerCertificate: true, IsAuthenticated: true } caller])
            return false;
        // Epoch 0 names no site. A refusal would hold the caller's writes even if this node then fell silent.
        Guid leader = (leadership.LatestEpoch is { Number: > 0 } epoch ? epoch.Site : routes.FirstLeaderSite)
            ?? throw ServerError.Unavailable("this node does not know its leader site's id yet; try again").ToException();
        return request.LeaderSite == CommandProtoMapper.Id(leader)
            && gossip.NodesOf(leader).Any(node => node.ProvenIdentity.JoinNames() == caller.JoinNames());
    }

    public Task<VoteResponse> VoteAsync(Call call, VoteRequest request) => MapInvalidDataAsync(() =>
    {
        access.Authorize(call, RequiredAccess.OfCallingSite(AccessRights.Promote));
        served.ThrowIfClosed();
        ThrowIfOtherDeployment(request.HistoryId);
        return voter.HandleAsync(request, call.Cancellation);
    });

    public async Task<AppointResponse> HandOverAsync(Call call, AppointRequest request)
    {
        access.AuthorizeChangeByRemoteSite(call, AccessRights.Promote, $"the site '{request.Node?.SiteName.Abbreviate()}' is to lead");
        using CallDeadline deadline = deadlines.Start(call);
        return await MapInvalidDataAsync(async () =>
        {
            ThrowIfOtherDeployment(request.HistoryId);
            await handover.HandOverAsync(
                request.Node ?? throw ServerError.Invalid("the field 'node' must be set to a node of the site to promote").ToException(),
                call.CallingSite, deadline);
            return new AppointResponse();
        });
    }

    public async Task<BreakResponse> BreakHistoryAsync(Call call, BreakRequest request)
    {
        access.Authorize(call, RequiredAccess.Replicate(request.Table.DecodeName()));
        access.AuthorizeChangeByRemoteSite(call, AccessRights.Follow, $"a history break in {request.Table.DecodeName()}");
        using CallDeadline deadline = deadlines.Start(call);
        return await MapInvalidDataAsync(async () =>
        {
            ThrowIfOtherDeployment(request.HistoryId);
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

    public Task<RevokeResponse> ReplayRevocationsAsync(Call call, RevokeRequest request) => MapInvalidDataAsync(async () =>
    {
        ThrowIfOtherDeployment(request.HistoryId);
        return await rules.ReplayRevocationsAsync(call, request.Revocations);
    });

    public Task<OfferResponse> GetOfferAsync(Call call, OfferRequest request) => MapInvalidDataAsync(() =>
    {
        served.ThrowIfClosed();
        ThrowIfOtherDeployment(request.HistoryId);
        return Task.FromResult(offers.Handle(call, request));
    });

    public Task<TraceResponse> TraceUpstreamsAsync(Call call, TraceRequest request) => cycles.HandleAsync(request, call.Cancellation);

    private bool IsRegistered(SiteNode node) =>
        gossip.RegisteredNodes().Any(record => record.Site == CommandProtoMapper.Id(node.Site) && record.NodeId == (long)node.NodeId);

    private void ThrowIfOtherDeployment(ByteString history)
    {
        if (CommandProtoMapper.Id(history) != catalogue.HistoryId)
            throw OtherDeploymentError();
    }

    private ServerException OtherDeploymentError() => ServerError.FailedPrecondition(
        $"the request reached a site of another deployment (id {catalogue.HistoryId:N}); "
            + "either the calling site's replication.leader-address is wrong, "
            + "or one of the two sites was recreated with empty data directories").ToException();

    private static async Task<TReply> MapInvalidDataAsync<TReply>(Func<Task<TReply>> handler)
    {
        try
        {
            return await handler();
        }
        catch (InvalidDataException e)
        {
            throw ServerError.Invalid(e.Message).ToException();
        }
    }
}
