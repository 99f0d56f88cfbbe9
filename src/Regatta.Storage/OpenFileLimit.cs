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
    /// <summary>A table's files without data, such as its lock and its manifest.</summary>
    private const int FixedPerTable = 6;

    private const int UsualPerTable = FixedPerTable + 10;

    /// <summary>RocksDB never closes the first two data files that it has opened.</summary>
    private const int LeastPerTable = FixedPerTable + 2;

    /// <summary>Reserved for the runtime, which has about 230 open files, for the log of the groups, compactions and snapshots.</summary>
    private const int OfNode = 400;

    /// <summary>
    /// The operator's limit of tables. The higher it is, the fewer data files each may keep open. 0: as many as can keep 10 open.
    /// </summary>
    public int WantedTables { get; init; }

    /// <summary>Tables that the node can open, not counting the catalogue; at least 1.</summary>
    public int MaxTables => (int)Math.Clamp(
        WantedTables == 0 ? Shared * 3 / 4 / UsualPerTable : Math.Min(WantedTables, Shared * 7 / 8 / LeastPerTable), 1, int.MaxValue);

    /// <summary>Connections to all ports that the node can have open: a quarter of the files, and with the most tables an eighth.</summary>
    public int Connections => (int)Math.Clamp(Math.Min(Shared / 4, Shared - ((long)MaxTables * PerTable)), 1, int.MaxValue);

    /// <summary>Files that RocksDB keeps open for the log of all groups.</summary>
    public int FilesOfLog => Files >= 16_384 ? 256 : 64;

    /// <summary>Data files that every table may keep open. Others are opened when they are read.</summary>
    internal int DataFilesPerTable => PerTable - FixedPerTable;

    private long Shared => Files - OfNode;

    private int PerTable => (int)Math.Clamp(Shared * 3 / 4 / MaxTables, LeastPerTable, UsualPerTable);

    /// <summary>The limit of this process: the hard limit, because .NET raises the soft limit to it at start.</summary>
    public static OpenFileLimit OfProcess() => new(ThisProcess.MaxOpenFiles());

    /// <summary>The share of one of several nodes in a process.</summary>
    public OpenFileLimit DividedAmong(int nodes) => this with { Files = Files / nodes };

    /// <summary>
    /// Files that the open tables may borrow from the reservations of tables that do not exist. At most as many as there are
    /// <see cref="Connections"/>: if those tables are created later, connections may lack files, but the tables never do.
    /// </summary>
    internal long SpareFiles(int openTables) => Math.Min(Connections, Shared - Connections - ((long)openTables * PerTable));
}
