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

    /// <summary>From this limit on, a node has enough file descriptors to give the Raft log and connections more.</summary>
    private const int AmpleFiles = 16_384;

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
    /// get a quarter of it, or as little as an eighth if the node is configured for many tables. From a limit of 16,384 on, they get three
    /// eighths, and more if the tables leave over a quarter unreserved.
    /// </summary>
    public int MaxConnections
    {
        get
        {
            long unreservedFiles = TableAndConnectionFiles - ((long)MaxTables * FilesPerTable);
            long files = Math.Min(ConnectionShare, unreservedFiles);
            if (MaxFiles >= AmpleFiles)
                files = Math.Max(files, unreservedFiles - (TableAndConnectionFiles / 4));
            return (int)Math.Clamp(files, 1, int.MaxValue);
        }
    }

    /// <summary>The maximum number of files that RocksDB keeps open for the Raft log, which all groups share.</summary>
    public int MaxRaftLogFiles => MaxFiles >= AmpleFiles ? 256 : 64;

    /// <summary>The number of SST files that each table is allowed to keep open. Any further files are opened on demand.</summary>
    internal int DataFilesPerTable => FilesPerTable - NonSstFilesPerTable;

    /// <summary>The SST files that a table can keep open even if other tables have taken all <see cref="MaxExtraDataFiles"/>.</summary>
    internal static int MinDataFilesPerTable => MinPerTable - NonSstFilesPerTable;

    /// <summary>
    /// The SST files that all tables together may keep open beyond their minimum. They fit beside the maximum of connections, and the
    /// minimum of the maximum of tables.
    /// </summary>
    internal long MaxExtraDataFiles => TableAndConnectionFiles - MaxConnections - ((long)MaxTables * MinPerTable);

    private long ConnectionShare => MaxFiles >= AmpleFiles ? TableAndConnectionFiles * 3 / 8 : TableAndConnectionFiles / 4;

    private long TableAndConnectionFiles => MaxFiles - ReservedFiles;

    private int FilesPerTable => (int)Math.Clamp((TableAndConnectionFiles - ConnectionShare) / MaxTables, MinPerTable, DefaultPerTable);

    public static OpenFileLimit ForCurrentProcess() => new(ThisProcess.GetMaxOpenFiles());

    public OpenFileLimit DividedAmong(int nodeCount) => this with { MaxFiles = MaxFiles / nodeCount };

    /// <summary>
    /// Returns how many extra file descriptors the open tables may borrow from those reserved for tables that do not exist yet.
    /// </summary>
    /// <remarks>
    /// If those tables are created later, they get fewer SST files. The result is therefore at most <see cref="MaxConnections"/>.
    /// </remarks>
    internal long SpareFiles(int openTables) =>
        Math.Min(MaxConnections, TableAndConnectionFiles - MaxConnections - ((long)openTables * FilesPerTable));
}
