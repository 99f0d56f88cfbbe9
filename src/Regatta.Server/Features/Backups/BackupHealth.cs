using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Health;
using Regatta.Server.Options;
using Regatta.Server.Replication.Staleness;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Server.Features.Backups;

/// <summary>Reports on scheduled backups. Thread-safe.</summary>
/// <param name="backups">Null if this node has no scheduled backups. Other nodes of the site can still have them.</param>
internal sealed class BackupHealth(ServerOptions options, BackupScheduler? backups = null)
    : INodeFindingSource, ISiteFindingSource, IReportPart
{
    public IEnumerable<HealthFinding> GetFindings()
    {
        if (backups is null)
            yield break;

        if ((backups.LastError ?? backups.StorageLoss) is { } failure)
            yield return HealthFindings.Of(Kind.Backup, "the last scheduled backup failed", failure);

        if (backups.SkippedDamagedTables is [_, ..] missing)
        {
            string detail = $"it lacks table {string.Join(", ", missing)}";
            yield return HealthFindings.Of(Kind.Backup, "the last scheduled backup is incomplete", detail);
        }

        if (backups.PruneError is { } pruneError)
            yield return HealthFindings.Of(Kind.Backup, "old backups cannot be pruned", pruneError);
    }

    public IEnumerable<HealthFinding> GetFindings(NodeReports nodes)
    {
        // Warn only if all nodes consider the backup overdue. Nodes take turns, and a node sees the others' backups only when its own turn
        // comes.
        NodeHealth[] backupNodes = [.. nodes.All.Where(static node => node.HasIsBackupOverdue)];
        if (backupNodes.Length > 0 && backupNodes.All(static node => node.IsBackupOverdue))
            yield return HealthFindings.Of(Kind.Backup, "no backup has data from the last two backup intervals");
    }

    public void AddToNodeReport(NodeHealth report)
    {
        if (backups is null)
            return;

        report.IsBackupOverdue = backups.NewestBackupAge > 2 * options.Backup.Interval;
        report.Details.Backups = new ScheduledBackups
        {
            Storage = options.Backup.Storage,
            IntervalMs = (ulong)options.Backup.Interval.TotalMilliseconds,
            Keep = (ulong)options.Backup.Keep,
        };
        if (backups.NewestBackup is not { } newest)
            return;

        if (newest.Manifest.HasDataTime)
            report.BackupAgeMs = (ulong)ReadFreshnessGate.CeilingMs(backups.NewestBackupAge);
        report.Details.Backups.NewestId = newest.Id;
        report.Details.Backups.NewestBytes = (ulong)newest.Manifest.Bytes;
    }

    public void AddToSiteReport(SiteReport report, NodeReports nodes)
    {
        report.SchedulesBackups = nodes.All.Any(static node => node.HasIsBackupOverdue);
        ulong[] ages = [.. nodes.All.Where(static node => node.HasBackupAgeMs).Select(static node => node.BackupAgeMs)];
        if (ages.Length > 0)
            report.BackupAgeMs = ages.Min();
    }
}
