using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Health;
using Regatta.Server.Health.Reports;
using Regatta.Server.Peers;
using Regatta.Storage.DataDirectory;

namespace Regatta.Server.Operations.Upgrades;

/// <summary>Reports the storage versions that nodes and sites write and read, for <see cref="StorageUpgrade"/>. Thread-safe.</summary>
internal sealed class StorageVersionReports(NodeDirectory directory, PeerRpcClient rpc) : IReportPart
{
    /// <summary>Whether a site is not known to read the current version. A silent one might have been downgraded.</summary>
    public static bool HoldsUpUpgrade(SiteReport site) =>
        site.ReadableStorageVersion < StorageVersion.Current || HealthDiagnosis.IsSilent(site);

    public void AddToNodeReport(NodeHealth report) =>
        (report.StorageVersion, report.ReadableStorageVersion) = ((uint)directory.Identity.FormatVersion, StorageVersion.Current);

    public void AddToSiteReport(SiteReport report, NodeReports nodes)
    {
        IEnumerable<long> ids = rpc.NodeIds.Union(nodes.Members.Select(static node => (long)node.NodeId)).Union(nodes.ByNode.Keys);
        report.StorageVersion = nodes.All.Max(static node => node.StorageVersion);
        report.ReadableStorageVersion = ids.Min(id => nodes.ByNode.GetValueOrDefault(id)?.ReadableStorageVersion ?? 0);
    }

    public void AddToStatus(HealthResponse status, Call call)
    {
        bool isUpgraded = status.Sites.Any(static site => site.StorageVersion >= StorageVersion.Current);
        Func<SiteReport, bool> isListed = isUpgraded ? static site => site is { HasAgeMs: true, StorageVersion: 0 } : HoldsUpUpgrade;
        string[] names = [.. status.Sites.Where(isListed).Select(static site => site.Name)];
        if (names.Length == 0)
            return;
        status.Warnings.Add(isUpgraded
            ? $"these sites cannot read snapshots of storage version {StorageVersion.Current}: {NameList.FormatBriefly(names)}. "
                + "Upgrade their nodes"
            : "large values are stored the slow way until all nodes of these sites report that they read storage version "
                + $"{StorageVersion.Current}: {NameList.FormatBriefly(names)}. Upgrade or start them, or run `regatta site forget SITE` "
                + "for a site that is gone");
    }
}
