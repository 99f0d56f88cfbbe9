using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Lifecycle;
using Regatta.Server.Options;

namespace Regatta.Server.Replication.FollowerSite;

/// <summary>
/// Deletes the data of tables that this site is no longer allowed to have. Each table is erased by its Raft leader. Idempotent.
/// </summary>
internal sealed partial class ExcludedTableEraser(
    ServedTables served,
    TableCatalogue catalogue,
    ReconciledTables reconciled,
    SiteLeadership leadership,
    LeaderChangeNotifier leaders,
    ServerOptions options,
    TimeProvider time,
    ILogger<ExcludedTableEraser> logger)
{
    private static readonly TimeSpan RetryDelay = TimeSpan.FromSeconds(1);

    private readonly HashSet<long> _warnedGroups = [];

    public Task RunAsync(CancellationToken stopping) =>
        WorkLoop.RunAsync(EraseAllAsync, [served.TablesPublished, leaders.Changed], time, logger, stopping);

    private async Task<TimeSpan> EraseAllAsync(ChangeWaiter next, CancellationToken stopping)
    {
        ServedTable[] ledTables = [.. served.Snapshot.ExcludedByPlacement.Where(table => table.Group.LeaderNodeId == options.RaftNodeId)];
        foreach (ServedTable table in ledTables.Where(HasData))
        {
            if (leadership.IsInLatestEpoch(table))
                await EraseAsync(table, stopping);
            else if (_warnedGroups.Add(table.Group.GroupId))
                LogKept(table.Name);
        }

        // Keep watching erased tables, because a change that was already in flight can still add data.
        foreach (ServedTable table in ledTables)
            next.Register(table.Group);
        return ledTables.Any(HasData) ? RetryDelay : Timeout.InfiniteTimeSpan;

        static bool HasData(ServedTable table) => table.Group.Reader.Revision > 0;
    }

    private async Task EraseAsync(ServedTable table, CancellationToken stopping)
    {
        // This node's catalogue might lag, so confirm after a read barrier that the table must still be erased. The site might have
        // regained its right to the table, or the leader site might have changed.
        if (!(await catalogue.Group.ReadBarrierAsync(stopping)).Succeeded
            || !reconciled.IsCurrent || !served.Snapshot.ExcludedByPlacement.Contains(table) || !leadership.IsInLatestEpoch(table))
            return;
        if ((await table.Group.ProposeAsync(InstallCommand.Erasure(table.Incarnation), stopping)).Result is not null)
            LogErased(table.Name);
    }

    [LoggerMessage(LogLevel.Warning, "Table {Table} erased: this site may no longer have it")]
    private partial void LogErased(string table);

    [LoggerMessage(LogLevel.Warning,
        "Table {Table} is no longer served, but stays on disk: it may have writes that the new leader site lacks. To erase it, "
            + "allow this site to have the table until it has caught up, then exclude it again")]
    private partial void LogKept(string table);
}
