using Regatta.Storage.Rocks;
using Regatta.Tables.Groups;

namespace Regatta.Tables.Hosting;

/// <summary>
/// Keeps the memtables of all tables within their limit: flushes the tables with the largest product of bytes and age first, so that idle
/// tables do not crowd out busy ones. RocksDB's own limit flushes the table that happens to write next: with many small tables all of them
/// are flushed again and again, almost empty.
/// </summary>
internal sealed class MemtableFlusher(StorageEnvironment environment, GroupSet groups)
{
    /// <summary>Smaller flushes free almost no memory, because a table in use keeps its smallest buffers.</summary>
    private const long LeastBytes = 128 << 10;

    private bool IsWithinBound => environment.WriteBufferUsage <= environment.Options.WriteBufferBytes;

    /// <summary>To be called a few times a second while tables are written.</summary>
    /// <returns>True: the memtables are still above their limit.</returns>
    public async Task<bool> RunAsync()
    {
        if (IsWithinBound)
            return false;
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
