using System.Collections.Immutable;
using System.Runtime.CompilerServices;
using Microsoft.Extensions.Logging;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Lifecycle;
using Regatta.Tables.Hosting;

namespace Regatta.Server.Features.Purges;

/// <summary>
/// Erases data that must not stay on this node's disk: purged history, deleted tables, and tables that this site is no longer allowed to
/// store. Each pass compares the disk with the catalogue, so it also finishes work that a crash or an outage interrupted. Thread-safe.
/// </summary>
internal sealed partial class TablePurger(
    IGroupHost host, TableCatalogue catalogue, ServedTables served, ReconciledTables reconciled, SiteLeadership leadership,
    TimeProvider time, ILogger<TablePurger> logger)
{
    private const string UnfinishedMessage = "the purge has not finished";

    private static readonly TimeSpan RetryDelay = TimeSpan.FromSeconds(1);

    // Recheck periodically, because purged data can return without any notification: through a snapshot, or as a duplicate entry in the
    // Raft log.
    private static readonly TimeSpan RecheckInterval = TimeSpan.FromSeconds(5);

    /// <summary>The reason why the last pass could not purge a table, keyed by Raft group id.</summary>
    private volatile Dictionary<long, string> _errorsByGroup = [];

    /// <summary>The timestamp at which the running attempt to purge a table began, or null if there is none.</summary>
    private volatile StrongBox<long>? _attemptStartedAt;

    /// <summary>Whether a table is being rewritten. The short attempts that meet an obstacle do not count.</summary>
    public bool IsRewriting => _attemptStartedAt is { } startedAt && time.GetElapsedTime(startedAt.Value) > RecheckInterval;

    public Task RunAsync(CancellationToken stopping) => WorkLoop.RunAsync(RunOnceAsync, [reconciled.Changed], time, logger, stopping);

    /// <summary>Covers this node's tables and Raft log. Empty if the purge is complete here.</summary>
    public IEnumerable<string> GetUnfinishedReasons(PurgeOrder order, CatalogueState state)
    {
        foreach (long groupId in state.DeletedGroupIds.Where(id => !host.Purges.IsDeletedGroupPurged(id)).Order())
        {
            if (catalogue.FindTombstone(groupId)?.Table.FinalName is { } name && order.AppliesTo(name))
                yield return $"deleted table '{name}': {_errorsByGroup.GetValueOrDefault(groupId, UnfinishedMessage)}";
        }

        if (!state.Tables.Any(table => table.IncarnationNumber == order.Incarnation))
            yield break;
        ServedTableSet tables = served.Snapshot;
        ServedTable? excluded = tables.ExcludedByPlacement.FirstOrDefault(table => table.Incarnation.Number == order.Incarnation);
        ServedTable? target = excluded ?? tables.Find(order.Incarnation);
        if (target is null)
        {
            yield return "the table is not open; see `regatta status`";
            yield break;
        }

        if (excluded is null && order.Through <= 0)
            yield break;
        if (GetUnfinishedReason(target, through: excluded is null ? order.Through : 0) is { } reason)
            yield return reason;
    }

    private string? GetUnfinishedReason(ServedTable table, long through)
    {
        // List the table's inactive copies on disk before checking the live copy. In the opposite order, a snapshot that became the live
        // copy between the two checks would be missed.
        string[] inactiveCopies = [.. host.Purges.ListExtraCopies(table.Group.GroupId)];
        if (GetBlockReason(table, through) is { } reason)
            return reason;
        if (!IsPurged(table, through))
            return _errorsByGroup.GetValueOrDefault(table.Group.GroupId, UnfinishedMessage);
        if (inactiveCopies.Length > 0)
            return $"former state or snapshot in {string.Join(", ", inactiveCopies)}";
        return null;
    }

    private async Task<TimeSpan> RunOnceAsync(CancellationToken stopping)
    {
        PurgeOrder[] orders = catalogue.Read(PurgeOrder.ReadAll);
        Dictionary<long, string> errors = [];
        foreach ((ServedTable table, long through) in GetTablesToPurge(orders, served.Snapshot))
        {
            string? error = GetBlockReason(table, through) ?? await PurgeAsync(table, through, stopping);
            if (error is not null)
                errors[table.Group.GroupId] = error;
        }

        // Purge only the Raft groups that the reconciler knows to be deleted. The catalogue can be ahead of it, and list a group as deleted
        // while the reconciler is still opening that group.
        if (reconciled.CatalogueRevision > 0)
        {
            ImmutableHashSet<long> dropped = reconciled.DroppedGroups;
            string? error = await host.Purges.PurgeDeletedAsync(dropped.Except(host.GroupsOnDisk), stopping);
            foreach (long groupId in dropped.Where(id => !host.Purges.IsDeletedGroupPurged(id)))
                errors[groupId] = error ?? "its files are still in use";
        }

        _errorsByGroup = errors;
        if (errors.Count > 0)
            return RetryDelay;
        if (orders.Length > 0 || served.Snapshot.ExcludedByPlacement.Count > 0)
            return RecheckInterval;
        return Timeout.InfiniteTimeSpan;
    }

    /// <summary>Includes the tables that this site is not allowed to store, with revision 0.</summary>
    private static IEnumerable<(ServedTable Table, long Through)> GetTablesToPurge(PurgeOrder[] orders, ServedTableSet tables)
    {
        foreach (PurgeOrder order in orders)
        {
            if (order.Through > 0 && tables.Find(order.Incarnation) is { } table)
                yield return (table, order.Through);
        }

        foreach (ServedTable table in tables.ExcludedByPlacement)
        {
            if (table.Group.Reader is { Revision: > 0 } or { IsErased: true } || orders.Any(order => order.Table == table.Name))
                yield return (table, 0);
        }
    }

    private bool IsPurged(ServedTable table, long through) => host.Purges.GetPurgedRevision(table.Group.GroupId) >= through;

    /// <summary>
    /// Returns the reason why the table must not be purged yet, or null. This copy must first be known to match the leader site's, because
    /// in a diverged copy the same revision numbers refer to different writes.
    /// </summary>
    private string? GetBlockReason(ServedTable table, long through)
    {
        long revision = table.Group.Reader.Revision;
        if (revision > 0 && !leadership.IsInLatestEpoch(table))
        {
            return "this copy of the table predates the current leader site, "
                + "and may have surplus writes (writes that the leader site lacks)";
        }

        if (revision > 0 && through == 0)
            return "the site is no longer allowed to have the table, but has not erased it yet";
        if (revision < through)
            return $"the table has not reached revision {through}";
        if (table.Group.UnavailableReason is not null)
            return "this node's copy of the table has not been verified against its Raft leader's";
        return null;
    }

    private async Task<string?> PurgeAsync(ServedTable table, long through, CancellationToken stopping)
    {
        if (IsPurged(table, through))
            return null;
        _attemptStartedAt = new(time.GetTimestamp());
        try
        {
            string? error = await host.Purges.PurgeAsync(table.Group.GroupId, through, stopping);
            if (error is null && through > 0)
                LogPurged(table.Name, through);
            return error;
        }
        finally
        {
            _attemptStartedAt = null;
        }
    }

    [LoggerMessage(LogLevel.Information, "Table {Table} purged through revision {Revision}")]
    private partial void LogPurged(string table, long revision);
}
