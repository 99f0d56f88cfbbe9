using Google.Protobuf;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Health.Reports;

namespace Regatta.Server.Features.Purges;

/// <summary>A node or site that has not confirmed the latest purge is assumed to still have the data. No side effects.</summary>
internal static class PurgeReports
{
    /// <param name="local">This node's report. If null, the result is null too.</param>
    /// <param name="nodes">All nodes of the site with their reports. The report is null if the node did not provide one.</param>
    public static PurgeReport? MergeNodes(PurgeReport? local, IEnumerable<(long Id, PurgeReport? Report)> nodes)
    {
        if (local is null)
            return null;
        PurgeReport merged = new() { Order = local.Order };
        foreach ((long id, PurgeReport? report) in nodes)
        {
            if (report is not null && report.Order == local.Order)
                merged.Remnants.AddRange(report.Remnants);
            else
                merged.Remnants.Add(new Remnant { NodeId = (ulong)id, What = "the node has not confirmed the purge" });
        }

        return merged;
    }

    /// <summary>Lists the places at a site that might still hold a table's purged history.</summary>
    /// <param name="orderId">The id of the most recent purge request across all tables.</param>
    public static IEnumerable<Remnant> RemnantsAt(SiteReport site, string table, ByteString orderId)
    {
        if (site.Purges is not { } report || report.Order != orderId)
            return
            [
                new() { What = $"the site has not confirmed the purge{(HealthDiagnosis.IsSilent(site) ? ": it is down or cut off" : "")}" },
            ];
        return report.Remnants.Where(remnant => remnant.Table.Length == 0 || remnant.Table == table)
            .Select(remnant => new Remnant(remnant) { IsInProgress = remnant.IsInProgress && !HealthDiagnosis.IsSilent(site) });
    }
}
