namespace Regatta.Storage.Rocks;

/// <summary>
/// Shares a node's spare file descriptors among its tables. Each table can keep <c>OpenFileLimit.DataFilesPerTable</c> SST files open. A
/// table that needs more borrows spare descriptors, as long as any are left. A loan is not recalled, so a table that is opened later can
/// get less. Tables never need a descriptor that is meant for connections. Thread-safe.
/// </summary>
internal sealed class OpenFileBudget(OpenFileLimit limit)
{
    private const int Unlimited = -1;

    /// <summary>The number of descriptors that RocksDB subtracts from <c>max_open_files</c> for its non-SST files.</summary>
    private const int NonSstFiles = 10;

    /// <summary>
    /// Extra descriptors for the SST files that flushes might create before the table's next call to <c>AdjustMaxOpenFiles</c>.
    /// </summary>
    private const int FlushHeadroomFiles = 6;

    private readonly Lock _gate = new();
    private readonly Dictionary<object, int> _grantedByTable = [];

    // The sums of the tables' grants beyond DataFilesPerTable, and beyond MinDataFilesPerTable.
    private long _totalBorrowed;
    private long _totalExtra;

    /// <summary>Adjusts a table's share of the node's spare file descriptors to match its number of SST files.</summary>
    /// <returns>
    /// The <c>max_open_files</c> to set for the table, which is unlimited if there are enough descriptors for all its files. Keeping all
    /// files open makes reads faster, reveals damaged or missing files at startup, and lets reads continue after the table is dropped.
    /// </returns>
    internal int AdjustMaxOpenFiles(object table, int files)
    {
        int neededFiles = files + FlushHeadroomFiles;
        lock (_gate)
        {
            _grantedByTable.TryAdd(table, OpenFileLimit.MinDataFilesPerTable);
            int heldFiles = _grantedByTable[table];
            // Even if the budget has shrunk, let the table keep the descriptors that it holds and still needs. Lowering max_open_files
            // would not free them, because RocksDB keeps files open that it opened while the setting was unlimited.
            long spareFiles = Math.Max(limit.SpareFiles(_grantedByTable.Count) - _totalBorrowed, 0);
            long fairFiles = Math.Max(heldFiles, limit.DataFilesPerTable) + spareFiles;
            long safeFiles = heldFiles + Math.Max(limit.MaxExtraDataFiles - _totalExtra, 0);
            int grantedFiles = (int)Math.Min(neededFiles, Math.Min(fairFiles, safeFiles));
            _grantedByTable[table] = grantedFiles;
            UpdateTotals(heldFiles, grantedFiles);
            return grantedFiles == neededFiles ? Unlimited : grantedFiles + NonSstFiles;
        }
    }

    /// <summary>Call this after the table has closed its files.</summary>
    internal void Release(object table)
    {
        lock (_gate)
        {
            if (_grantedByTable.Remove(table, out int heldFiles))
                UpdateTotals(heldFiles, OpenFileLimit.MinDataFilesPerTable);
        }
    }

    private void UpdateTotals(int heldFiles, int grantedFiles)
    {
        _totalExtra += grantedFiles - heldFiles;
        _totalBorrowed += Math.Max(grantedFiles, limit.DataFilesPerTable) - Math.Max(heldFiles, limit.DataFilesPerTable);
    }
}
