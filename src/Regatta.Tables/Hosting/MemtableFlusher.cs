using Regatta.Storage.Rocks;
using Regatta.Tables.Groups;

namespace Regatta.Tables.Hosting;

/// <summary>
/// Keeps the total size of all tables' RocksDB memtables within the node's limit. Flushes the tables with the largest product of memtable
/// size and age first, so that idle tables do not take memory from busy ones.
/// </summary>
/// <remarks>
/// RocksDB's own limit flushes whichever table writes next. With many small tables, that flushes almost empty memtables over and over.
/// </remarks>
internal sealed class MemtableFlusher(StorageEnvironment environment, GroupSet groups)
{
    /// <summary>A smaller flush frees almost nothing, because an active table always needs some buffer memory.</summary>
    private const long MinFlushBytes = 128 << 10;

    /// <summary>
    /// An unlimited wait could deadlock: the flush may be waiting for a group to stop, while that group is waiting for its entries to be
    /// applied.
    /// </summary>
    private static readonly TimeSpan MaxThrottleDelay = TimeSpan.FromSeconds(1);

    private readonly Lock _gate = new();
    private Task<bool> _flushTask = Task.FromResult(false);

    private bool IsWithinLimit => environment.WriteBufferUsage <= environment.Options.WriteBufferBytes;

    /// <summary>
    /// Flushes tables until the memtables are within their limit. Call this a few times per second while tables are being written.
    /// Concurrent callers share one pass.
    /// </summary>
    /// <returns>True if the memtables are still above their limit.</returns>
    public Task<bool> FlushUntilWithinLimitAsync()
    {
        if (IsWithinLimit)
            return Task.FromResult(false);
        lock (_gate)
            return _flushTask = _flushTask.IsCompleted ? Task.Run(FlushAsync) : _flushTask;
    }

    /// <summary>
    /// Makes the caller wait for a flush if the memtables exceed their limit by a quarter, which means that periodic flushes are not
    /// keeping up. A table with less than a quarter of an equal share does not wait, because it is not the cause (G14).
    /// </summary>
    /// <param name="unflushedBytes">Those of the caller's table.</param>
    public async Task ThrottleAsync(long unflushedBytes, TimeProvider time)
    {
        long limit = environment.Options.WriteBufferBytes;
        long excess = environment.WriteBufferUsage - (limit * 5 / 4);
        if (excess <= 0)
            return;
        int tableCount = groups.Slots.Count();
        if (excess <= MinFlushBytes * tableCount || unflushedBytes * tableCount < limit / 4)
            return;
        await ((Task)FlushUntilWithinLimitAsync()).WaitAsync(MaxThrottleDelay, time).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
    }

    private async Task<bool> FlushAsync()
    {
        // Try each table only once instead of looping, because a flush can be a no-op: there may be nothing to flush yet, or the node may
        // be stopping.
        foreach (TableGroup victim in groups.Running.Where(static group => group.UnflushedBytes >= MinFlushBytes)
            .OrderByDescending(static group => group.UnflushedBytes * (1 + group.UnflushedAge.TotalSeconds)))
        {
            await victim.FlushAsync().ConfigureAwait(false);
            if (IsWithinLimit)
                return false;
        }

        return true;
    }
}
