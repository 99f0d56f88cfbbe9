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
    /// <summary>Smaller flushes free almost no memory, because a table in use keeps its smallest buffers.</summary>
    private const long LeastBytes = 128 << 10;

    /// <summary>
    /// Limits the applier's pause, to avoid a deadlock: a flush may wait for a stopping group, which waits for its applier.
    /// </summary>
    private static readonly TimeSpan LongestPause = TimeSpan.FromSeconds(1);

    private readonly Lock _gate = new();
    private Task<bool> _pass = Task.FromResult(false);

    private bool IsWithinBound => environment.WriteBufferUsage <= environment.Options.WriteBufferBytes;

    /// <summary>To be called a few times a second while tables are written. Concurrent callers share one pass.</summary>
    /// <returns>True: the memtables are still above their limit.</returns>
    public Task<bool> RunAsync()
    {
        if (IsWithinBound)
            return Task.FromResult(false);
        lock (_gate)
            return _pass = _pass.IsCompleted ? Task.Run(FlushAsync) : _pass;
    }

    /// <summary>Waits for a pass if the periodic ones do not keep up: the memtables are a quarter above their limit.</summary>
    public async Task ThrottleAsync(TimeProvider time)
    {
        long excess = environment.WriteBufferUsage - (environment.Options.WriteBufferBytes * 5 / 4);
        if (excess > 0 && excess > LeastBytes * groups.Slots.Count())
            await ((Task)RunAsync()).WaitAsync(LongestPause, time).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
    }

    private async Task<bool> FlushAsync()
    {
        // Each table once: there may be nothing to flush yet, and a stopping node does not flush.
        foreach (TableGroup victim in groups.Running.Where(static group => group.UnflushedBytes >= LeastBytes)
            .OrderByDescending(static group => group.UnflushedBytes * (1 + group.UnflushedFor.TotalSeconds)))
        {
            await victim.FlushAsync().ConfigureAwait(false);
            if (IsWithinBound)
                return false;
        }

        return true;
    }
}
