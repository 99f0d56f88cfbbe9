namespace Regatta.Storage.Rocks;

/// <summary>
/// Shares a node's spare file descriptors among its tables. Each table can keep <c>OpenFileLimit.DataFilesPerTable</c> SST files open. A
/// table that needs more borrows spare descriptors, as long as any are left. Thread-safe.
/// </summary>
internal sealed class OpenFileBudget(OpenFileLimit limit)
{
    /// <summary>The value of RocksDB's <c>max_open_files</c> that means "unlimited".</summary>
    private const int KeepAll = -1;

    /// <summary>The number of descriptors that RocksDB subtracts from <c>max_open_files</c> for its non-SST files.</summary>
    private const int OtherFiles = 10;

    /// <summary>Extra descriptors for the SST files that flushes might create before the table's next call to <c>Reserve</c>.</summary>
    private const int Headroom = 6;

    private readonly Lock _gate = new();
    private readonly Dictionary<object, int> _loans = [];
    private long _lent;

    /// <summary>Adjusts a table's share of the node's spare file descriptors to match its number of SST files.</summary>
    /// <returns>
    /// The <c>max_open_files</c> to set for the table, which is unlimited if there are enough descriptors for all its files. Keeping all
    /// files open makes reads faster, reveals damaged or missing files at startup, and lets reads continue after the table is dropped.
    /// </returns>
    internal int Reserve(object table, int files)
    {
        int wanted = Math.Max(files + Headroom - limit.DataFilesPerTable, 0);
        lock (_gate)
        {
            _loans.TryAdd(table, 0);
            int held = _loans[table];
            // Even if the budget has shrunk, let the table keep the descriptors that it holds and still needs. Lowering max_open_files
            // would not free them, because RocksDB keeps files open that it opened while the setting was unlimited.
            int granted = (int)Math.Min(wanted, held + Math.Max(limit.SpareFiles(_loans.Count) - _lent, 0));
            _loans[table] = granted;
            _lent += granted - held;
            return granted == wanted ? KeepAll : limit.DataFilesPerTable + granted + OtherFiles;
        }
    }

    /// <summary>Takes back the descriptors lent to a table. Call this after the table has closed its files.</summary>
    internal void Release(object table)
    {
        lock (_gate)
        {
            if (_loans.Remove(table, out int held)) _lent -= held;
        }
    }
}
