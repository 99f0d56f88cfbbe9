using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Health.Reports;
using Regatta.Server.Leadership;

namespace Regatta.Server.Promotions.Gossip;

/// <summary>Answers the gossip of other sites about which site leads. Thread-safe.</summary>
internal sealed class GossipRequestHandler(
    Authorizer access, ServedTables served, EpochGossip gossip, SiteNodeRegistry registry, SitePlacements placements,
    HealthReportCache latestReports)
{
    /// <summary>
    /// The method name (<see cref="Call.MethodName"/>) of calls to <see cref="HandleAsync"/>. These calls skip the usual check of the
    /// caller's <c>follow</c> right, because the method checks the right itself.
    /// </summary>
    public const string MethodName = "Metadata.Meet";

    public async Task<Meeting> HandleAsync(Call call, Meeting request)
    {
        served.ThrowIfClosed();
        return await SiteRequests.MapInvalidDataAsync(() => AnswerAsync(call, request));
    }

    private Task<Meeting> AnswerAsync(Call call, Meeting request)
    {
        if (access.CheckAndAudit(call, []) is { } refusal)
            return Task.FromResult(AnswerUnauthorized(call, request, refusal));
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
    }

    private Meeting AnswerUnauthorized(Call call, Meeting request, ServerError refusal)
    {
        bool isAuthenticated = refusal.Kind == ErrorKind.PermissionDenied && call.ForwardingPath is [{ HasServerCertificate: true }];
        if (!isAuthenticated)
            throw refusal.ToException();
        return gossip.HandleUnauthorized(request) ?? throw refusal.ToException();
    }

    private bool IsRegistered(SiteNode node) =>
        registry.RegisteredNodes().Any(record => record.Site == CommandProtoMapper.Id(node.Site) && record.NodeId == (long)node.NodeId);
}
