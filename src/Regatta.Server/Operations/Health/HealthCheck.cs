using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Sites;
using Regatta.Server.Sites.Reports;
using Regatta.Server.Sites.Staleness;
using Regatta.Tables;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Server.Operations.Health;

/// <summary>
/// Answers <c>regatta status</c> for any authenticated caller. If the caller lacks the rights for a check, the reply says that the check
/// was skipped. Thread-safe.
/// </summary>
internal sealed class HealthCheck(
    Authorizer access, SiteCheck check, SiteReports reports, LatestReports latest, NodeStatus status, ServedTables served,
    SiteLeadership leadership, NodeProgress progress, RingAlias alias)
{
    /// <param name="sites">Name patterns that select the other sites to include in the verdict. If empty, all sites are included.</param>
    public async Task<HealthResponse> RunAsync(Call call, IList<string> sites)
    {
        access.AuthorizeListing(call);
        served.ThrowIfClosed();
        bool seesAll = access.Allows(call, RequiredAccess.ReadAll(Access.AccessRule.AllTables));
        TimeSpan began = latest.Now;
        Task<CheckedSite> checking = check.RunAsync(withDetails: seesAll, call.Cancellation);
        await Task.WhenAll(checking, reports.FetchAsync(call.Cancellation));
        CheckedSite site = await checking;

        SiteReport own = LatestReports.WithAge(site.Report, latest.Now - began);
        IEnumerable<HealthFinding> revocations = seesAll
            ? Findings.Of(Kind.Access, status.PendingRevocations())
            : [Findings.Of(Kind.NotPermitted, "checking for pending revocations needs the right to read all tables")];
        SitesResponse known = reports.Local();
        IEnumerable<HealthFinding> clones = CloneDetector.FindingsIn(known.Sites[0])
            .ExceptBy(site.Report.Findings.Select(static one => one.Message), static one => one.Message);
        own.Findings.Clear();
        own.Findings.AddRange(Findings.Ranked(site.Report.Findings.Concat(revocations).Concat(clones)));

        if (!own.Leads)
            own.Upstream = known.Sites[0].Upstream;
        own.StandbyChecks = Diagnosis.IsSilent(known.Sites[0]) ? null : known.Sites[0].StandbyChecks;
        SitePatterns.ThrowUnlessEachMatches(sites, [.. known.Sites.Select(static one => one.Name)]);
        HealthResponse health = Diagnosis.Of(own, [.. known.Sites.Skip(1)], sites, known.IsPartial, latest.Now, leadership.SincePromotion);
        health.Warnings.AddRange(status.ExpiringTokens(seesAll ? null : access.CallerOf(call).Name));
        health.Nodes.AddRange(site.Nodes);
        health.CheckedNodes.AddRange(site.CheckedNodes.Select(static node => (ulong)node));
        health.Tables.AddRange(Tables(call, site.Following).OrderBy(static table => table.Name, StringComparer.Ordinal));
        return health;
    }

    /// <summary>Returns a table's <see cref="NodeProgress.LagOf">lag</see>. Null if it is unknown, or the caller is a stranger.</summary>
    public TimeSpan? LagOf(Call call, string table) =>
        served.Snapshot.Find(table) is { } found && access.AllowsListing(call) ? progress.LagOf(alias.Serving(found)) : null;

    private IEnumerable<TableHealth> Tables(Call call, FollowingResponse replication)
    {
        TableSnapshot tables = served.Snapshot;
        ILookup<string, Following> following = replication.Tables.ToLookup(static table => table.Name, static table => table.Following);
        foreach (ServedTable table in tables.Tables)
        {
            TableHealth health = new()
            {
                Name = table.Name,
                Leader = (ulong)table.Group.LeaderNodeId,
                Fault = table.Group.Fault ?? table.Group.Withheld ?? "",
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
