using Regatta.Platform;

namespace Regatta.Storage;

/// <summary>
/// Budgets a node's file descriptors between tables and connections, so that the process stays below its limit of open files. At that limit
/// every write to disk would fail, and so would the next start.
/// </summary>
/// <param name="MaxFiles">
/// The number of files that this node may have open: the process's limit, or a share of it if the process runs several nodes.
/// </param>
public sealed record OpenFileLimit(long MaxFiles)
{
    /// <summary>File descriptors that each table needs besides its SST files, such as for its lock and MANIFEST.</summary>
    private const int NonSstFilesPerTable = 6;

    private const int DefaultPerTable = NonSstFilesPerTable + 10;

    /// <summary>The minimum file descriptors per table. RocksDB never closes the first two SST files that it opens.</summary>
    private const int MinPerTable = NonSstFilesPerTable + 2;

    /// <summary>File descriptors reserved for the .NET runtime (about 230), the Raft log, compactions and snapshots.</summary>
    private const int ReservedFiles = 400;

    /// <summary>
    /// The configured maximum number of tables. The higher it is, the fewer SST files each table can keep open. If it is 0, the maximum is
    /// chosen so that each table can keep 10 SST files open.
    /// </summary>
    public int ConfiguredMaxTables { get; init; }

    /// <summary>The number of tables that fit in the node's memory. Ignored if <see cref="ConfiguredMaxTables"/> is set.</summary>
    public long MaxTablesFittingMemory { get; init; } = long.MaxValue;

    /// <summary>The maximum number of tables that the node can open, not counting the catalogue. At least 1.</summary>
    public int MaxTables => (int)Math.Clamp(
        ConfiguredMaxTables == 0
            ? Math.Min(MaxTablesFittingMemory, TableAndConnectionFiles * 3 / 4 / DefaultPerTable)
            : Math.Min(ConfiguredMaxTables, TableAndConnectionFiles * 7 / 8 / MinPerTable),
        1, int.MaxValue);

    /// <summary>
    /// The maximum number of open connections across all ports. Tables and connections share one budget of file descriptors. Connections
    /// get a quarter of it, or as little as an eighth if the node is configured for many tables.
    /// </summary>
    public int MaxConnections => (int)Math.Clamp(
        Math.Min(TableAndConnectionFiles / 4, TableAndConnectionFiles - ((long)MaxTables * FilesPerTable)), 1, int.MaxValue);

    /// <summary>The maximum number of files that RocksDB keeps open for the Raft log, which all groups share.</summary>
    public int MaxRaftLogFiles => MaxFiles >= 16_384 ? 256 : 64;

    /// <summary>The number of SST files that each table is allowed to keep open. Any further files are opened on demand.</summary>
    internal int DataFilesPerTable => FilesPerTable - NonSstFilesPerTable;

    private long TableAndConnectionFiles => MaxFiles - ReservedFiles;

    private int FilesPerTable => (int)Math.Clamp(TableAndConnectionFiles * 3 / 4 / MaxTables, MinPerTable, DefaultPerTable);

    public static OpenFileLimit ForCurrentProcess() => new(ThisProcess.GetMaxOpenFiles());

    public OpenFileLimit DividedAmong(int nodeCount) => this with { MaxFiles = MaxFiles / nodeCount };

    /// <summary>
    /// Returns how many extra file descriptors the open tables may borrow from those reserved for tables that do not exist yet.
    /// </summary>
    /// <remarks>
    /// If those tables are created later, the borrowed descriptors must be made up from the share reserved for connections. The result is
    /// therefore at most <see cref="MaxConnections"/>.
    /// </remarks>
    internal long SpareFiles(int openTables) =>
        Math.Min(MaxConnections, TableAndConnectionFiles - MaxConnections - ((long)openTables * FilesPerTable));
}
