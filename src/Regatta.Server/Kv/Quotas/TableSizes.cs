using System.Collections.Concurrent;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Core.Queries;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Sites;

namespace Regatta.Server.Kv.Quotas;

/// <summary>At the leader site: measures the tables that have a size quota. Thread-safe.</summary>
internal sealed partial class TableSizes(
    QuotaCache quotas, ServedTables served, SiteLeadership leadership, ReadScheduler scheduler, TimeProvider time,
    ILogger<TableSizes> logger)
{
    private static readonly TimeSpan Interval = TimeSpan.FromSeconds(5);

    private readonly ConcurrentDictionary<ServedTable, TableSize> _sizes = new();
    private readonly Lock _starting = new();

    /// <summary>
    /// Returns the table's size tracker, creating it if necessary. For a small table, the initial scan finishes before this returns.
    /// </summary>
    public TableSize Of(ServedTable table)
    {
        if (Find(table) is { } known)
            return known;
        lock (_starting)
            return Find(table) ?? (_sizes[table] = Start(table));
    }

    /// <summary>Returns all size quotas, each with the number of bytes used if that is known.</summary>
    public IEnumerable<SizeQuota> Uses() => quotas.Current.ToMessage().Sizes.Select(quota =>
        Measured(quota.Table) is { } table && Find(table)?.Bytes is { } used ? new SizeQuota(quota) { UsedBytes = used } : quota);

    /// <summary>Starts tracking the size of every table that has a size quota. Does nothing at a follower site.</summary>
    /// <returns>A task that completes when the initial scans of those tables have finished.</returns>
    public Task MeasureAsync() => Task.WhenAll([.. AllMeasured().Select(table => Of(table).Scan)]);

    /// <summary>
    /// Keeps the set of measured tables up to date, until cancelled. A table is measured while it has a size quota and this site is the
    /// leader site.
    /// </summary>
    public async Task RunAsync(CancellationToken stopping)
    {
        await WorkLoop.RunAsync(UpdateAsync, [served.Published], time, logger, stopping);
        await StopAsync(_sizes.Keys);
    }

    private async Task<TimeSpan> UpdateAsync(CancellationToken stopping)
    {
        await StopAsync(_sizes.Keys.Except(AllMeasured()));
        foreach (ServedTable table in AllMeasured())
            Of(table);
        return Interval;
    }

    private async Task StopAsync(IEnumerable<ServedTable> tables)
    {
        foreach (ServedTable table in tables.OrderBy(static table => table.Group.GroupId))
        {
            if (!_sizes.TryRemove(table, out TableSize? size))
                continue;
            size.Counter.Stop();
            await size.Scan;
        }
    }

    private IEnumerable<ServedTable> AllMeasured() => quotas.Current.Sizes.Keys.Select(Measured).OfType<ServedTable>();

    /// <summary>
    /// Returns the table to measure for a quota: the named table, or its draft if it is staged. Null at a follower site, or if the table is
    /// unavailable.
    /// </summary>
    private ServedTable? Measured(string name)
    {
        ServedTable? table = leadership.Leads ? served.Snapshot.Find(name) : null;
        if (table is { Group.Reader.Staging.IsStaged: true })
            table = served.Snapshot.Find(StagedName.DraftOf(name));
        return table is { HasArrived: true, Group.Fault: null } ? table : null;
    }

    /// <summary>
    /// Returns the table's size tracker, or null if it has no valid one, for example after a snapshot has replaced its store.
    /// </summary>
    private TableSize? Find(ServedTable table) =>
        _sizes.TryGetValue(table, out TableSize? size) && !size.Counter.IsInvalid && table.Group.Reader.Size == size.Counter ? size : null;

    private TableSize Start(ServedTable table)
    {
        TableSize? former = _sizes.GetValueOrDefault(table);
        former?.Counter.Invalidate();
        SizeCounter counter = new();
        Task scan = ScanAsync(table.Name, table.Group.Reader.StartCounting(counter), counter);
        return new TableSize(counter, Task.WhenAll(scan, former?.Scan ?? Task.CompletedTask));
    }

    private async Task ScanAsync(string name, ITableView view, SizeCounter counter)
    {
        try
        {
            using ITableCursor cursor = view.Scan(KeyRange.WithPrefix(default));
            await scheduler.RunAsync(units => SizeScan.Advance(cursor, counter, units), isLarge: false, CancellationToken.None);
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
