using System.Globalization;
using Regatta.Storage;

namespace Regatta.Server.Catalogue;

internal sealed class TableCountLimit(long nodeId, OpenFileLimit files)
{
    public long MaxOpenFiles => files.MaxFiles;

    /// <summary>The number of tables at which the node refuses to create more.</summary>
    public int MaxTables => files.MaxTables;

    public int MaxOpenTables => GetMaxOpenTables(MaxTables);

    /// <summary>
    /// Slightly above the limit for creating tables. Concurrent requests on several nodes can overshoot that limit, and a table stays open
    /// while its replacement is filled.
    /// </summary>
    public static int GetMaxOpenTables(int maxTables) => int.CreateSaturating((long)maxTables + Math.Clamp(maxTables / 8, 1, 8));

    /// <summary>Whether the number of tables has reached 80% of the limit, at which point the operator should raise the limit.</summary>
    public bool IsNearLimit(int tableCount) => tableCount >= 0.8 * MaxTables;

    public ServerError NotOpenedError(string table) => new(
        ErrorKind.Unavailable,
        string.Create(CultureInfo.InvariantCulture,
            $"table '{table}' is not open on node {nodeId}, which serves {MaxOpenTables} tables: "
                + $"more would exceed its limit of {MaxOpenFiles} open files, or its memory. {RaiseLimitHint}"));

    public static string TooManyTablesMessage(long nodeId, int maxTables) =>
        string.Create(CultureInfo.InvariantCulture, $"node {nodeId} would exceed its limit of {maxTables} tables. {RaiseLimitHint}");

    public const string RaiseLimitHint =
        "Raise the limit of open files (ulimit -n, or LimitNOFILE of its service), raise limits.max-tables if you have set it, "
        + "add memory if the node has less than 1 MiB for each table, and restart the node; or delete tables";
}
