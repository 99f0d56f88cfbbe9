using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Replication.Freshness;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Sites.Promotions;
using Regatta.Server.Sites.Relays;
using Regatta.Server.Sites.Reports;
using Regatta.Server.Sites.Routing;
using Regatta.Server.Sites.Staleness;
using Regatta.Server.Sites.Witnesses;

namespace Regatta.Server.Sites.LeaderSite;

/// <summary>
/// Answers control requests from other sites. These cover the list of tables, freshness watermarks, which site leads, status reports and
/// handovers. Table contents are sent by <c>TableFeeds</c> instead. Thread-safe.
/// </summary>
/// <remarks>
/// Before a method runs, <see cref="Authorizer.AdmitSite"/> has checked that the calling site has the <c>follow</c> right.
/// </remarks>
internal sealed class FollowerRequests(
    Authorizer access, Sessions sessions, TableCatalogue catalogue, ServedTables served, SiteLeadership leadership, WriteGate gate,
    EpochGossip gossip, Appointment appointment, SiteInventory inventory, HistoryBreaks breaks, AccessAdmin rules,
    SitePlacements placements, Offers offers, CycleTrace cycles, Voter voter, LatestReports latest,
    DownstreamReports reports, ProbeMessages messages, CallDeadlines deadlines, TimeProvider time)
{
    /// <summary>
    /// The method name (<see cref="Call.Method"/>) of calls to <see cref="GossipAsync"/>. These calls skip the usual check of the caller's
    /// <c>follow</c> right, because the method checks the right itself.
    /// </summary>
    public const string GossipMethod = "Metadata.Meet";

    /// <summary>
    /// Checks that the site that forwarded a call is allowed to replicate the table, and that its copy has the same history as ours.
    /// </summary>
    public async Task AdmitAsync(Call call, ByteString table)
    {
        // Authorize first, because checking the session token could reveal the table's history to an unauthorized caller.
        access.Authorize(call, RequiredAccess.Replicate(table.ToStringUtf8()));
        await sessions.BeginAsync(call, table);
    }

    public async Task<MetadataResponse> TablesAsync(Call call)
    {
        served.ThrowUnlessListed();
        if (catalogue.FollowsGoRegatta)
            throw ServerError.Precondition(
                "cannot replicate from the upstream site, because it still follows Go Regatta; promote the upstream site first, "
                    + "or point your site's replication.leader-address at another site").ToException();
        using CallDeadline deadline = deadlines.Start(call);
        await catalogue.Group.BarrierAsync(deadline);
        CatalogueState state = catalogue.Read();
        MetadataResponse reply = new() { HistoryId = CommandMessages.Id(catalogue.History), FormatVersion = FormatVersion.Current };
        foreach (string name in state.Tables.Select(static table => table.Name).Where(access.TablesOf(call)).Order(StringComparer.Ordinal))
            reply.Tables.Add(new Table { Name = name, Type = Table.Types.Type.Replicated });
        return reply;
    }

    public async Task<ProbeResponse> ProbeAsync(Call call, ProbeRequest request)
    {
        served.ThrowIfClosed();
        access.Authorize(call, RequiredAccess.Replicate(request.Table.ToStringUtf8()));
        ServedTable table = served.Get(request.Table);
        using CallDeadline deadline = deadlines.Start(call);
        long received = time.GetTimestamp();
        await table.Group.BarrierAsync(deadline);
        if (!gate.CanWrite(table))
            throw ServerError.NotLeaderSite.ToException();
        FreshnessWatermark own = FreshnessWatermark.Of(table.Group.Reader, received)
            ?? throw new ServerException(ErrorKind.Unavailable,
                "the leader site could not read the table's latest revision, because the table was closed, replaced or compacted "
                    + "during the call; try again");
        table.Freshness.Confirm(own);
        return messages.Of([(table, own)], received);
    }

    public async Task<Meeting> GossipAsync(Call call, Meeting request)
    {
        served.ThrowIfClosed();
        return await ReadableAsync(() =>
        {
            if (access.Refusal(call, []) is { } refusal)
            {
                bool isAuthenticated = refusal.Kind == ErrorKind.PermissionDenied && call.Sites is [{ IsServer: true }];
                return Task.FromResult((isAuthenticated ? gossip.AnswerRefused(request) : null) ?? throw refusal.ToException());
            }

            access.AdmitSite(call);

            // If the caller is not allowed to act as the node named in its request, do not register that node. Still tell the caller which
            // site leads.
            if (request.Node is { } node && !placements.MayClaim(call, node))
                request.Node = null;
            if (request.Node is { } caller)
            {
                latest.RecordCall(caller);
                // Two machines that run as one node would overwrite each other's address forever, and every site would get each change.
                if (latest.IsCloned(caller.Site) && IsListed(caller))
                    request.Node = null;
            }

            return gossip.AnswerAsync(request, call.Sites, call.Cancellation);
        });
    }

    public Task<ReportReceipt> TakeReportsAsync(Call call, ReportBatch request) =>
        ReadableAsync(() => Task.FromResult(reports.Take(call, request)));

    public Task<ReportList> ListReportsAsync(Call call, ReportQuery request) => reports.ListAsync(call, request);

    public Task<InventoryResponse> InventoryAsync(Call call, InventoryRequest request)
    {
        served.ThrowIfClosed();
        return request.HistoryId == CommandMessages.Id(catalogue.History)
            ? inventory.AnswerAsync(request, access.TablesOf(call), call.Cancellation)
            : throw OtherDeployment();
    }

    public Task<VoteResponse> VoteAsync(Call call, VoteRequest request) => ReadableAsync(() =>
    {
        access.Authorize(call, RequiredAccess.OfSite(AccessRights.Promote));
        served.ThrowIfClosed();
        ThrowUnlessOwnHistory(request.HistoryId);
        return voter.AnswerAsync(request, call.Cancellation);
    });

    public async Task<AppointResponse> AppointAsync(Call call, AppointRequest request)
    {
        access.AuthorizeSiteChange(call, AccessRights.Promote, $"the site '{request.Node?.SiteName}' is to lead");
        using CallDeadline deadline = deadlines.Start(call);
        return await ReadableAsync(async () =>
        {
            ThrowUnlessOwnHistory(request.HistoryId);
            await appointment.AppointAsync(
                request.Node ?? throw ServerError.Invalid("the field 'node' must be set to a node of the site to promote").ToException(),
                call.Site, deadline);
            return new AppointResponse();
        });
    }

    public async Task<BreakResponse> BreakAsync(Call call, BreakRequest request)
    {
        access.Authorize(call, RequiredAccess.Replicate(request.Table.ToStringUtf8()));
        access.AuthorizeSiteChange(call, AccessRights.Follow, $"a history break in {request.Table.ToStringUtf8()}");
        using CallDeadline deadline = deadlines.Start(call);
        return await ReadableAsync(async () =>
        {
            ThrowUnlessOwnHistory(request.HistoryId);
            // Require the table to be writable here, unless this site has handed over its leadership. In that case it cannot create a
            // history break, but the request must still succeed if the break already exists, because the new leader site has no other site
            // to ask.
            ServedTable table = served.Get(request.Table);
            if (leadership.Role != SiteRole.HandedOver)
                gate.ThrowUnlessWritable(table);
            await breaks.EnsureAboveAsync(table, request.Above, access.Allows(call, RequiredAccess.OfSite(AccessRights.Promote)), deadline);
            return new BreakResponse();
        });
    }

    public Task<RevokeResponse> RevokeAsync(Call call, RevokeRequest request) => ReadableAsync(async () =>
    {
        ThrowUnlessOwnHistory(request.HistoryId);
        return await rules.RevokeAgainAsync(call, request.Revocations);
    });

    public Task<OfferResponse> OfferAsync(Call call, OfferRequest request) => ReadableAsync(() =>
    {
        served.ThrowIfClosed();
        ThrowUnlessOwnHistory(request.HistoryId);
        return Task.FromResult(offers.Answer(call, request));
    });

    public Task<TraceResponse> TraceAsync(Call call, TraceRequest request) => cycles.AnswerAsync(request, call.Cancellation);

    private bool IsListed(SiteNode node) =>
        gossip.Listed().Any(listed => listed.Site == CommandMessages.Id(node.Site) && listed.NodeId == (long)node.NodeId);

    private void ThrowUnlessOwnHistory(ByteString history)
    {
        if (CommandMessages.Id(history) != catalogue.History)
            throw OtherDeployment();
    }

    private ServerException OtherDeployment() => ServerError.Precondition(
        $"the request reached a site of another deployment (id {catalogue.History:N}); "
            + "either the calling site's replication.leader-address is wrong, "
            + "or one of the two sites was recreated with empty data directories").ToException();

    /// <summary>Runs a request handler, and converts malformed ids in the request to an invalid-argument error.</summary>
    private static async Task<TReply> ReadableAsync<TReply>(Func<Task<TReply>> answer)
    {
        try
        {
            return await answer();
        }
        catch (InvalidDataException e)
        {
            throw ServerError.Invalid(e.Message).ToException();
        }
    }
}
