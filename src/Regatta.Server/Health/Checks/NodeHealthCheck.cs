using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using Regatta.Server.Health.Reports;
using Regatta.Server.Peers;
using Regatta.Server.Replication.Staleness;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Files;

namespace Regatta.Server.Health.Checks;

/// <summary>Makes this node's health report from its sources and parts, without contacting other nodes. Thread-safe.</summary>
internal sealed class NodeHealthCheck(
    IEnumerable<INodeFindingSource> sources, IEnumerable<IReportPart> parts, ServedTables served, ReadFreshnessGate freshness,
    NodeAddresses addresses, TablePositionTracker positions, NodeDirectory directory, TimeProvider time)
{
    private readonly long _startedAt = time.GetTimestamp();

    public NodeHealth Run()
    {
        NodeHealth report = new() { Endpoint = addresses.AdvertisedUrl, CopyId = directory.CopyId };
        report.Findings.AddRange(HealthFindings.OrderByUrgency(sources.SelectMany(static source => source.GetFindings())));
        report.TimeMs = time.GetUtcNow().ToUnixTimeMilliseconds();
        report.Details = GetDetails();
        report.WantedTables.AddRange(positions.TrackedTables());

        TimeSpan?[] staleness = [.. served.Snapshot.Tables.Select(freshness.Staleness)];
        if (!staleness.Contains(null))
            report.StalenessMs = (ulong)ReadFreshnessGate.CeilingMs(staleness.Max() ?? TimeSpan.Zero);

        foreach (IReportPart part in parts)
            part.AddToNodeReport(report);
        return report;
    }

    private NodeDetails GetDetails()
    {
        (long free, long total) = FreeSpace.Measure(directory.Root) ?? default;
        return new NodeDetails
        {
            Version = ServerVersion.Current,
            UptimeMs = (ulong)time.GetElapsedTime(_startedAt).TotalMilliseconds,
            DiskFreeBytes = (ulong)free,
            DiskTotalBytes = (ulong)total,
        };
    }
}
