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
    /// <summary>Data files that every table may keep open. RocksDB's minimum.</summary>
    internal const int DataFilesPerTable = 10;

    /// <summary>Reserved for every table: its data files, and 6 others, such as its lock and its manifest.</summary>
    private const int PerTable = DataFilesPerTable + 6;

    /// <summary>
    /// Reserved for the runtime, which has about 230 open files, for the log of the groups, compactions and snapshots. A quarter of the
    /// rest is for connections.
    /// </summary>
    private const int OfNode = 400;

    /// <summary>Tables that the node can open, not counting the catalogue; at least 1.</summary>
    public int MaxTables => (int)Math.Clamp((Files - OfNode) * 3 / 4 / PerTable, 1, int.MaxValue);

    /// <summary>Connections to all ports that the node can have open.</summary>
    public int Connections => (int)Math.Clamp((Files - OfNode) / 4, 1, int.MaxValue);

    /// <summary>Files that RocksDB keeps open for the log of all groups.</summary>
    public int FilesOfLog => Files >= 16_384 ? 256 : 64;

    /// <summary>The limit of this process: the hard limit, because .NET raises the soft limit to it at start.</summary>
    /// <param name="nodes">Number of nodes in this process, which share the limit.</param>
    public static OpenFileLimit OfProcess(int nodes = 1) => new(LibC.OpenFiles() / nodes);

    /// <summary>
    /// Files that the open tables may borrow from the reservations of tables that do not exist. At most as many as there are
    /// <see cref="Connections"/>: if those tables are created later, connections may lack files, but the tables never do.
    /// </summary>
    internal long SpareFiles(int openTables) => Math.Min(Connections, ((long)MaxTables - openTables) * PerTable);
}
