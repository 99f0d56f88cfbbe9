using System.Globalization;
using Regatta.Storage;

namespace Regatta.Server.Catalogue;

/// <summary>Derives a node's table limit from its open file limit and memory, and builds the errors that report too many tables.</summary>
internal sealed class TableLimit(long nodeId, OpenFileLimit files)
{
    public long Files => files.Files;

    /// <summary>The number of tables at which the node refuses to create more.</summary>
    public int Most => files.MaxTables;

    /// <summary>
    /// The maximum number of tables that the node opens. It is slightly above the limit for creating tables, which concurrent requests on
    /// several nodes can overshoot.
    /// </summary>
    public int MostOpen => Most + Math.Min(Most / 8, 8);

    /// <summary>Whether the number of tables has reached 80% of the limit, at which point the operator should raise the limit.</summary>
    public bool IsNear(int tables) => tables >= 0.8 * Most;

    /// <summary>Creates the error for a table that this node has not opened because of its limit of open files.</summary>
    public ServerError NotOpened(string table) => new(
        ErrorKind.Unavailable,
        string.Create(CultureInfo.InvariantCulture,
            $"table '{table}' is not open on node {nodeId}, which serves {MostOpen} tables: "
                + $"more would exceed its limit of {Files} open files, or its memory. {Advice}"));

    /// <summary>Builds the error message that says a table cannot be created because a node has reached its table limit.</summary>
    public static string TooMany(long nodeId, int most) =>
        string.Create(CultureInfo.InvariantCulture, $"node {nodeId} would exceed its limit of {most} tables. {Advice}");

    private const string Advice =
        "Raise the limit of open files (ulimit -n, or LimitNOFILE of its service), raise limits.max-tables if you have set it, "
        + "add memory if the node has less than 1 MiB for each table, and restart the node; or delete tables";
}
