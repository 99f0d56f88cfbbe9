using System.Collections.Concurrent;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Core.Queries;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Leadership;

namespace Regatta.Server.Features.Quotas;

/// <summary>At the leader site: measures the tables that have a size quota. Thread-safe.</summary>
internal sealed partial class TableSizeMonitor(
    QuotaCache quotas, ServedTables served, SiteLeadership leadership, ReadScheduler scheduler, TimeProvider time,
    ILogger<TableSizeMonitor> logger)
{
    private static readonly TimeSpan UpdateInterval = TimeSpan.FromSeconds(5);

    private readonly ConcurrentDictionary<ServedTable, TableSizeTracker> _trackers = new();
    private readonly Lock _startGate = new();

    /// <summary>For a small table, the initial scan finishes before this returns.</summary>
    public TableSizeTracker GetOrStart(ServedTable table)
    {
        if (Find(table) is { } size)
            return size;
        lock (_startGate)
            return Find(table) ?? (_trackers[table] = Start(table));
    }

    /// <summary>Lists the quotas as they were set, and each table that a pattern covers. Sorted by name.</summary>
    public IEnumerable<SizeQuota> GetUsage()
    {
        QuotaSet current = quotas.Current;
        foreach (string name in current.SizeQuotasByTable.Keys.Union(GetTablesWithQuota(current)).Order(StringComparer.Ordinal))
        {
            SizeQuota quota = current.FindSize(name)!;
            if (FindTableToMeasure(name) is { } table && Find(table)?.Bytes is { } used)
                quota.UsedBytes = used;
            yield return quota;
        }
    }

    /// <summary>Finds the tables that would get another quota, and already use more than that.</summary>
    /// <exception cref="OperationCanceledException">The token was cancelled.</exception>
    public async Task<List<SizeQuota>> FindExceededAsync(QuotaSet planned, CancellationToken cancellationToken)
    {
        QuotaSet current = quotas.Current;
        List<SizeQuota> exceeded = [];
        foreach (SizeQuota quota in GetTablesWithQuota(planned).Order(StringComparer.Ordinal).Select(name => planned.FindSize(name)!))
        {
            if (quota.MaxBytes == current.MaxBytesOf(quota.Table) || FindTableToMeasure(quota.Table) is not { } table)
                continue;
            quota.UsedBytes = Find(table)?.Bytes ?? await MeasureAsync(table, cancellationToken);
            if (quota.UsedBytes > quota.MaxBytes)
                exceeded.Add(quota);
        }

        return exceeded;
    }

    /// <summary>Starts tracking the size of every table that has a size quota. Does nothing at a follower site.</summary>
    /// <returns>A task that completes when the initial scans of those tables have finished.</returns>
    public Task StartTrackingAsync() => Task.WhenAll([.. GetMeasuredTables().Select(table => GetOrStart(table).InitialScan)]);

    public async Task RunAsync(CancellationToken stopping)
    {
        await WorkLoop.RunAsync(UpdateAsync, [served.TablesPublished], time, logger, stopping);
        await StopTrackingAsync(_trackers.Keys);
    }

    private async Task<TimeSpan> UpdateAsync(CancellationToken stopping)
    {
        await StopTrackingAsync(_trackers.Keys.Except(GetMeasuredTables()));
        foreach (ServedTable table in GetMeasuredTables())
            GetOrStart(table);
        return UpdateInterval;
    }

    private async Task StopTrackingAsync(IEnumerable<ServedTable> tables)
    {
        foreach (ServedTable table in tables.OrderBy(static table => table.Group.GroupId))
        {
            if (!_trackers.TryRemove(table, out TableSizeTracker? size))
                continue;
            size.Counter.Stop();
            await size.InitialScan;
        }
    }

    private IEnumerable<ServedTable> GetMeasuredTables() =>
        GetTablesWithQuota(quotas.Current).Select(FindTableToMeasure).OfType<ServedTable>();

    private IEnumerable<string> GetTablesWithQuota(QuotaSet set) => served.Snapshot.Tables
        .Select(static table => table.Name)
        .Where(name => !StagedTableNames.IsDraftOrRing(name) && set.MaxBytesOf(name) is not null);

    private async Task<long> MeasureAsync(ServedTable table, CancellationToken cancellationToken)
    {
        TableSizeCounter counter = new();
        using ITableView view = table.Group.Reader.OpenView();
        await CountAsync(view, counter, cancellationToken);
        return counter.Bytes;
    }

    private async Task CountAsync(ITableView view, TableSizeCounter counter, CancellationToken cancellationToken)
    {
        using ITableCursor cursor = view.Scan(KeyRange.WithPrefix(default));
        await scheduler.RunAsync(units => SizeScan.Advance(cursor, counter, units), isLarge: false, cancellationToken);
    }

    /// <summary>
    /// Returns the table to measure for a quota: the named table, or its draft if it is staged. Null at a follower site, or if the table is
    /// unavailable.
    /// </summary>
    private ServedTable? FindTableToMeasure(string name)
    {
        ServedTable? table = leadership.IsLeaderSite ? served.Snapshot.Find(name) : null;
        if (table is { Group.Reader.RevisionScheme.IsStaged: true })
            table = served.Snapshot.Find(StagedTableNames.DraftOf(name));
        return table is { IsInitialSyncDone: true, Group.Fault: null } ? table : null;
    }

    /// <summary>Null if the table has no valid tracker, for example after a snapshot has replaced its store.</summary>
    private TableSizeTracker? Find(ServedTable table)
    {
        if (_trackers.TryGetValue(table, out TableSizeTracker? size) && !size.Counter.IsInvalid
            && table.Group.Reader.SizeCounter == size.Counter)
            return size;
        return null;
    }

    private TableSizeTracker Start(ServedTable table)
    {
        TableSizeTracker? previous = _trackers.GetValueOrDefault(table);
        previous?.Counter.Invalidate();
        TableSizeCounter counter = new();
        Task scan = ScanAsync(table.Name, table.Group.Reader.StartCountingSize(counter), counter);
        return new TableSizeTracker(counter, Task.WhenAll(scan, previous?.InitialScan ?? Task.CompletedTask));
    }

    private async Task ScanAsync(string name, ITableView view, TableSizeCounter counter)
    {
        try
        {
            await CountAsync(view, counter, CancellationToken.None);
        }
        catch (TableClosedException)
        {
            counter.Invalidate();
        }
        catch (Exception e)
        {
            // Do not retry, because another scan would fail too. Keep the partial count: it underestimates the table's size, but still lets
            // the quota limit the table's growth.
            LogScanFailed(name, e);
        }
        finally
        {
            view.Dispose();
        }
    }

    [LoggerMessage(LogLevel.Error, "Size scan failed: the quota of table {Table} counts only the keys before the damage")]
    private partial void LogScanFailed(string table, Exception e);
}
