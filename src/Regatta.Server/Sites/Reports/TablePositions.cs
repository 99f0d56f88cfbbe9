using System.Collections.Concurrent;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using Regatta.Tables;

namespace Regatta.Server.Sites.Reports;

/// <summary>
/// Provides the table positions (revision and chain hash) for this site's health report. Positions change with every write, so a table is
/// included only if a client at some site has recently asked about it. Thread-safe.
/// </summary>
internal sealed class TablePositions(ServedTables served, LatestReports latest, TimeProvider time)
{
    public const int MostTables = 16;

    private static readonly TimeSpan WantedFor = TimeSpan.FromSeconds(30);
    private static readonly TimeSpan JustNow = TimeSpan.FromMilliseconds(500);

    private readonly ConcurrentDictionary<string, long> _askedAt = new(StringComparer.Ordinal);

    /// <summary>Raised when a client asks how far the sites have replicated a table that this node is not tracking yet.</summary>
    public Signal Asked { get; } = new();

    public bool AreWanted => WantedAnywhere().Any();

    /// <summary>
    /// Records that a client wants to know how far each site has replicated these tables. The client can be connected to any node of this
    /// site or of a downstream site.
    /// </summary>
    public void Want(params IEnumerable<string> tables)
    {
        foreach (string table in tables.Take(MostTables).Where(table => served.Snapshot.Find(table) is not null))
        {
            bool isNew = !_askedAt.ContainsKey(table);
            _askedAt[table] = time.GetTimestamp();
            if (isNew)
                Asked.Raise();
        }
    }

    /// <summary>
    /// Returns the tables whose replication progress a client has asked about in the last half second. The names are sent to the leader
    /// site, which then asks every site which revisions it has reached.
    /// </summary>
    public IEnumerable<string> JustWanted() =>
        _askedAt.Where(one => time.GetElapsedTime(one.Value) < JustNow).Select(static one => one.Key);

    /// <summary>
    /// Returns the tables whose revision and chain hash this node was recently asked to report, the latest request first.
    /// </summary>
    public IEnumerable<string> Wanted()
    {
        foreach (KeyValuePair<string, long> expired in _askedAt.Where(one => time.GetElapsedTime(one.Value) > WantedFor))
            _askedAt.TryRemove(expired);
        return _askedAt.ToArray().OrderByDescending(static one => one.Value).Take(MostTables).Select(static one => one.Key);
    }

    /// <summary>
    /// Returns the positions (revision and history hash) of tables on this node, ordered by table name. A table is included only if a
    /// client at some site has recently asked for its position.
    /// </summary>
    public IEnumerable<TablePosition> Describe() =>
        WantedAnywhere().Distinct().Take(MostTables).Order(StringComparer.Ordinal).Select(PositionOf).OfType<TablePosition>();

    private IEnumerable<string> WantedAnywhere() => Wanted().Concat(latest.Stored
        .Where(one => one.Report.WantedTables.Count > 0 && latest.IsRecent(one))
        .OrderByDescending(static one => one.Report.Leads).SelectMany(static one => one.Report.WantedTables));

    /// <summary>Returns the table's revision on this node, and the running hash of its history.</summary>
    /// <returns>Null if this node's copy of the table is faulty, and so does not represent the site.</returns>
    private TablePosition? PositionOf(string name)
    {
        TableSnapshot tables = served.Snapshot;
        if (tables.Find(name) is not { } table)
            return tables.Faults.ContainsKey(name) ? null : new TablePosition { Table = name };
        if (table.Group.Withheld is not null)
            return null;
        GroupStatus status = table.Group.Status;
        return new TablePosition
        {
            Table = name,
            Incarnation = (ulong)table.Incarnation.Number,
            Revision = table.HasArrived ? (ulong)status.Applied.Revision : 0,
            ChainHash = WireBytes.Hash(status.Applied.Chain.Value),
        };
    }
}
