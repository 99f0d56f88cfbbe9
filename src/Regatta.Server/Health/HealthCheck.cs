using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Monitoring;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Server.Health;

/// <summary>Answers <c>regatta status</c>. Any caller may ask; what it has no right to see counts as unchecked. Thread-safe.</summary>
internal sealed class HealthCheck(
    Authorizer access, SiteCheck check, SiteReports reports, LatestReports latest, NodeStatus status, ServedTables served)
{
    public async Task<HealthResponse> RunAsync(Call call)
    {
        served.ThrowIfClosed();
        bool seesAll = access.Allows(call, RequiredAccess.ReadAll(Access.AccessRule.AllTables));
        TimeSpan began = latest.Now;
        Task<CheckedSite> checking = check.RunAsync(withDetails: seesAll, call.Cancellation);
        await Task.WhenAll(checking, reports.RefreshAsync(call.Cancellation));
        CheckedSite site = await checking;

        SiteReport own = LatestReports.WithAge(site.Report, latest.Now - began);
        IEnumerable<HealthFinding> revocations = seesAll
            ? Findings.Of(Kind.Access, status.PendingRevocations())
            : [Findings.Of(Kind.NotPermitted, "checking for pending revocations needs the right to read all tables")];
        own.Findings.Clear();
        own.Findings.AddRange(Findings.Ranked(site.Report.Findings.Concat(revocations)));

        HealthResponse health = Diagnosis.Of(own, [.. reports.Local().Sites.Where(other => other.Id != own.Id)], latest.Now);
        health.Nodes.AddRange(site.Nodes);
        health.CheckedNodes.AddRange(site.CheckedNodes.Select(static node => (ulong)node));
        health.Tables.AddRange(Tables(call, site.Following).OrderBy(static table => table.Name, StringComparer.Ordinal));
        return health;
    }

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
            if (access.Allows(call, RequiredAccess.ReadAll(table.Name)) && table.TryStatus() is { } group)
                (health.Revision, health.DbBytes) = ((ulong)group.Applied.Revision, (ulong)group.StoreBytes);
            yield return health;
        }

        foreach ((string name, ServerError fault) in tables.Faults)
            yield return new TableHealth { Name = name, Fault = fault.Message };
    }
}
