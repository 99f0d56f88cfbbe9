using Google.Protobuf;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Health.Findings;
using Regatta.Server.Health.Reports;
using Regatta.Server.Leadership;
using Regatta.Server.Replication.Routing;
using Regatta.Server.Replication.Staleness;
using Regatta.Tables;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Server.Health.Checks;

/// <summary>
/// Answers <c>regatta status</c> for any authenticated caller. If the caller lacks the rights for a check, the reply says that the check
/// was skipped. Thread-safe.
/// </summary>
internal sealed class HealthRequestHandler(
    Authorizer access, SiteWideHealthCheck check, SiteHealthQueries reports, HealthReportCache latest, AccessFindings accessFindings,
    ServedTables served, SiteLeadership leadership, NodeStallDetector progress, IReadSources sources, IEnumerable<IReportPart> parts,
    SessionConsistency sessions)
{
    /// <param name="sites">Name patterns that select the other sites to include in the verdict. If empty, all sites are included.</param>
    public async Task<HealthResponse> RunAsync(Call call, IList<string> sites)
    {
        access.AuthorizeListing(call);
        served.ThrowIfClosed();
        bool canReadAll = access.Allows(call, RequiredAccess.ReadAll(Access.AccessRule.AllTables));
        TimeSpan startedAt = latest.Uptime;
        Task<SiteCheckResult> checkTask = check.RunAsync(withDetails: canReadAll, call.Cancellation);
        await Task.WhenAll(checkTask, reports.FetchAsync(call.Cancellation));
        SiteCheckResult site = await checkTask;

        SiteReport local = HealthReportCache.WithAge(site.Report, latest.Uptime - startedAt);
        SiteHealthQueries.RemoveInternalFields(local);
        IEnumerable<HealthFinding> revocations = CheckRevocations(canReadAll);
        SitesResponse fleet = reports.ListCached();
        IEnumerable<HealthFinding> clones = ClonedNodeDetector.FindingsIn(fleet.Sites[0])
            .ExceptBy(site.Report.Findings.Select(static finding => finding.Message), static finding => finding.Message);
        local.Findings.Clear();
        local.Findings.AddRange(HealthFindings.OrderByUrgency(site.Report.Findings.Concat(revocations).Concat(clones)));

        if (!local.Leads)
            local.Upstream = fleet.Sites[0].Upstream;
        local.StandbyChecks = HealthDiagnosis.IsSilent(fleet.Sites[0]) ? null : fleet.Sites[0].StandbyChecks;
        SitePatterns.ThrowUnlessEachMatches(sites, [.. fleet.Sites.Select(static report => report.Name)]);
        SiteReport[] others = [.. fleet.Sites.Skip(1).Select(WithoutOutdatedFindings)];
        HealthResponse health =
            HealthDiagnosis.Evaluate(local, others, sites, fleet.IsPartial, latest.Uptime, leadership.TimeSincePromotion);
        health.Warnings.AddRange(accessFindings.TokenExpiryWarnings(canReadAll ? null : access.GetCaller(call).Name));
        health.Warnings.AddRange(reports.RebuiltSiteWarnings(fleet));
        health.Nodes.AddRange(site.Nodes.Members);
        health.CheckedNodes.AddRange(site.Nodes.ByNode.Keys.Select(static node => (ulong)node));
        health.Tables.AddRange(DescribeTables(call, site.ReplicationStatus).OrderBy(static table => table.Name, StringComparer.Ordinal));
        foreach (IReportPart part in parts)
            part.AddToStatus(health, call);
        return health;
    }

    private SiteReport WithoutOutdatedFindings(SiteReport report)
    {
        SiteReport current = report.Clone();
        current.Findings.Clear();
        current.Findings.AddRange(report.Findings.Where(finding => !finding.IsOutdatedBy(leadership.LatestEpoch)));
        return current;
    }

    /// <summary>Null if the <see cref="NodeStallDetector.GetLagScore">lag</see> is unknown, or the caller may not list tables.</summary>
    public TimeSpan? GetLagScore(Call call, string table)
    {
        if (served.Snapshot.Find(table) is { } servedTable && access.AllowsListing(call))
        {
            return progress.GetLagScore(
                sources.GetReadSource(servedTable),
                isBehindClient: sessions.IsAheadOfNode(call, ByteString.CopyFromUtf8(table), servedTable));
        }

        return null;
    }

    private IEnumerable<HealthFinding> CheckRevocations(bool canReadAll)
    {
        if (!canReadAll)
            return [HealthFindings.Of(Kind.NotPermitted, "checking for pending revocations needs the right to read all tables")];
        return HealthFindings.Of(Kind.Access, accessFindings.PendingRevocationWarnings());
    }

    private IEnumerable<TableHealth> DescribeTables(Call call, FollowingResponse replication)
    {
        ServedTableSet tables = served.Snapshot;
        ILookup<string, Following> following = replication.Tables.ToLookup(static table => table.Name, static table => table.Following);
        foreach (ServedTable table in tables.Tables)
        {
            TableHealth health = new()
            {
                Name = table.Name,
                Leader = (ulong)table.Group.LeaderNodeId,
                Fault = table.Group.Fault ?? table.Group.UnavailableReason ?? "",
                Following = following[table.Name].FirstOrDefault(),
            };
            if (access.Allows(call, RequiredAccess.ReadAll(table.Name)))
            {
                GroupStatus group = table.Group.Status;
                (health.Revision, health.DbBytes) = ((ulong)group.Applied.Revision, (ulong)group.StoreBytes);
            }
            yield return health;
        }

        foreach ((string name, ServerError fault) in tables.Faults)
            yield return new TableHealth { Name = name, Fault = fault.Message };
    }
}
