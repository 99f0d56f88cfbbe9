using Regatta.Platform;

namespace Regatta.Storage;

/// <summary>
/// Budgets a node's file descriptors between tables and connections, so that the process stays below its limit of open files. At that limit
/// every write to disk would fail, and so would the next start.
/// </summary>
/// <param name="Files">
/// The number of files that this node may have open: the process's limit, or a share of it if the process runs several nodes.
/// </param>
public sealed record OpenFileLimit(long Files)
{
    /// <summary>File descriptors that each table needs besides its SST files, such as for its lock and MANIFEST.</summary>
    private const int FixedPerTable = 6;

    private const int UsualPerTable = FixedPerTable + 10;

    /// <summary>The minimum file descriptors per table. RocksDB never closes the first two SST files that it opens.</summary>
    private const int LeastPerTable = FixedPerTable + 2;

    /// <summary>File descriptors reserved for the .NET runtime (about 230), the Raft log, compactions and snapshots.</summary>
    private const int OfNode = 400;

    /// <summary>
    /// The configured maximum number of tables. The higher it is, the fewer SST files each table can keep open. If it is 0, the maximum is
    /// chosen so that each table can keep 10 SST files open.
    /// </summary>
    public int WantedTables { get; init; }

    /// <summary>The number of tables that fit in the node's memory. Ignored if <see cref="WantedTables"/> is set.</summary>
    public long MaxTablesInMemory { get; init; } = long.MaxValue;

    /// <summary>The maximum number of tables that the node can open, not counting the catalogue. At least 1.</summary>
    public int MaxTables => (int)Math.Clamp(
        WantedTables == 0
            ? Math.Min(MaxTablesInMemory, Shared * 3 / 4 / UsualPerTable)
            : Math.Min(WantedTables, Shared * 7 / 8 / LeastPerTable),
        1, int.MaxValue);

    /// <summary>
    /// The maximum number of open connections across all ports. Tables and connections share one budget of file descriptors. Connections
    /// get a quarter of it, or as little as an eighth if the node is configured for many tables.
    /// </summary>
    public int Connections => (int)Math.Clamp(Math.Min(Shared / 4, Shared - ((long)MaxTables * PerTable)), 1, int.MaxValue);

    /// <summary>The maximum number of files that RocksDB keeps open for the Raft log, which all groups share.</summary>
    public int FilesOfLog => Files >= 16_384 ? 256 : 64;

    /// <summary>The number of SST files that each table is allowed to keep open. Any further files are opened on demand.</summary>
    internal int DataFilesPerTable => PerTable - FixedPerTable;

    private long Shared => Files - OfNode;

    private int PerTable => (int)Math.Clamp(Shared * 3 / 4 / MaxTables, LeastPerTable, UsualPerTable);

    /// <summary>
    /// Returns this process's open-file limit. This is the hard limit, because .NET raises the soft limit to match it at startup.
    /// </summary>
    public static OpenFileLimit OfProcess() => new(ThisProcess.MaxOpenFiles());

    /// <summary>Returns one node's share of the limit, for a process that runs several nodes.</summary>
    public OpenFileLimit DividedAmong(int nodes) => this with { Files = Files / nodes };

    /// <summary>
    /// Returns how many extra file descriptors the open tables may borrow from those reserved for tables that do not exist yet.
    /// </summary>
    /// <remarks>
    /// If those tables are created later, the borrowed descriptors must be made up from the share reserved for connections. The result is
    /// therefore at most <see cref="Connections"/>.
    /// </remarks>
    internal long SpareFiles(int openTables) => Math.Min(Connections, Shared - Connections - ((long)openTables * PerTable));
}
