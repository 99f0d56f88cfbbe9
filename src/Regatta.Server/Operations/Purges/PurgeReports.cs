using Google.Protobuf;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Sites.Reports;

namespace Regatta.Server.Operations.Purges;

/// <summary>Combines reports about purges. A node or site that has not confirmed the latest order still has the data. Pure.</summary>
internal static class PurgeReports
{
    /// <param name="own">Of the node that makes the site's report.</param>
    /// <param name="nodes">All nodes of the site; the report is null for one that gave none.</param>
    public static PurgeReport? OfSite(PurgeReport? own, IEnumerable<(long Id, PurgeReport? Report)> nodes) => own is null ? null : new()
    {
        Order = own.Order,
        Remnants =
        {
            nodes.SelectMany(node => node.Report is { } report && report.Order == own.Order
                ? report.Remnants
                : [new Remnant { NodeId = (ulong)node.Id, What = "the node has not confirmed the purge" }]),
        },
    };

    /// <summary>What a site may still have of a table.</summary>
    /// <param name="order">The id of the latest order for any table.</param>
    public static IEnumerable<Remnant> RemnantsAt(SiteReport site, string table, ByteString order)
    {
        if (site.Purges is not { } report || report.Order != order)
            return [new() { What = $"the site has not confirmed the purge{(Diagnosis.IsSilent(site) ? ": it is down or cut off" : "")}" }];
        return report.Remnants.Where(one => one.Table.Length == 0 || one.Table == table);
    }
}
