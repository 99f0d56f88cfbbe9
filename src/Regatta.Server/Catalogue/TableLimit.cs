using System.Globalization;
using Regatta.Storage;

namespace Regatta.Server.Catalogue;

/// <summary>Derives the maximum number of tables on a node from its limit of open files, and builds the errors for exceeding it.</summary>
internal sealed class TableLimit(long nodeId, OpenFileLimit files)
{
    public long Files => files.Files;

    /// <summary>No further tables are created at this number.</summary>
    public int Most => files.MaxTables;

    /// <summary>
    /// No further tables are opened at this number. It is higher than the limit for creating, because tables created concurrently on
    /// several nodes may exceed that one slightly.
    /// </summary>
    public int MostOpen => Most + Math.Min(Most / 8, 8);

    /// <summary>Whether the operator should raise the limit.</summary>
    public bool IsNear(int tables) => tables >= 0.8 * Most;

    /// <summary>A table of the catalogue that this node does not open.</summary>
    public ServerError NotOpened(string table) => new(
        ErrorKind.Unavailable,
        string.Create(CultureInfo.InvariantCulture,
            $"table '{table}' is not open on node {nodeId}, which serves {MostOpen} tables: "
                + $"more would exceed its limit of {Files} open files. {Advice}"));

    /// <summary>The site has as many tables as a node can open.</summary>
    public static string TooMany(long nodeId, int most) =>
        string.Create(CultureInfo.InvariantCulture, $"node {nodeId} can open {most} tables within its limit of open files. {Advice}");

    private const string Advice =
        "Raise the limit (ulimit -n, or LimitNOFILE of its service) or limits.max-tables and restart the node, or delete tables";
}
