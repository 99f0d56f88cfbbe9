namespace Regatta.Storage.Rocks;

/// <summary>
/// Lends a node's spare file descriptors to tables that need more open SST files than the number reserved for each table
/// (<c>OpenFileLimit.DataFilesPerTable</c>). It lends only while <c>lent &lt;= limit.SpareFiles(open tables)</c>. Thread-safe.
/// </summary>
internal sealed class OpenFileBudget(OpenFileLimit limit)
{
    /// <summary>RocksDB's <c>max_open_files</c> for no limit.</summary>
    private const int KeepAll = -1;

    /// <summary>RocksDB subtracts this from <c>max_open_files</c> for files without data.</summary>
    private const int OtherFiles = 10;

    /// <summary>Files that flushes may add before the table asks again.</summary>
    private const int Headroom = 6;

    private readonly Lock _gate = new();
    private readonly Dictionary<object, int> _loans = [];
    private long _lent;

    /// <summary>Adjusts a table's loan to its number of data files.</summary>
    /// <returns>
    /// The table's <c>max_open_files</c>. If possible it keeps all files open: then reads are faster, damaged or missing files are
    /// detected at the start, and reads of a dropped table continue.
    /// </returns>
    internal int Reserve(object table, int files)
    {
        int wanted = Math.Max(files + Headroom - limit.DataFilesPerTable, 0);
        lock (_gate)
        {
            _loans.TryAdd(table, 0);
            int held = _loans[table];
            // A loan is never recalled: RocksDB does not close a file that it opened without a limit.
            int granted = (int)Math.Min(wanted, held + Math.Max(limit.SpareFiles(_loans.Count) - _lent, 0));
            _loans[table] = granted;
            _lent += granted - held;
            return granted == wanted ? KeepAll : limit.DataFilesPerTable + granted + OtherFiles;
        }
    }

    /// <summary>The table has closed its files.</summary>
    internal void Release(object table)
    {
        lock (_gate)
        {
            if (_loans.Remove(table, out int held)) _lent -= held;
        }
    }
}
