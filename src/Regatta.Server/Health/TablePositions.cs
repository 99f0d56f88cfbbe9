using System.Collections.Concurrent;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Health;

/// <summary>
/// Selects the tables whose positions (revision and chain hash) go into this site's report. A report has room for only a few, so tables
/// that a client has recently asked about, at any site, come first. Thread-safe.
/// </summary>
internal sealed class TablePositions(ServedTables served, TimeProvider time)
{
    public const int MostTables = 16;

    private static readonly TimeSpan WantedFor = TimeSpan.FromSeconds(30);

    private readonly ConcurrentDictionary<string, long> _askedAt = new(StringComparer.Ordinal);

    /// <summary>Notes that a client of this node has asked about a table.</summary>
    public void Want(ServedTable table) => _askedAt[table.Name] = time.GetTimestamp();

    /// <summary>The tables that clients of this node have recently asked about, the latest first.</summary>
    public IEnumerable<string> Wanted()
    {
        foreach (KeyValuePair<string, long> expired in _askedAt.Where(one => time.GetElapsedTime(one.Value) > WantedFor))
            _askedAt.TryRemove(expired);
        return _askedAt.ToArray().OrderByDescending(static one => one.Value).Take(MostTables).Select(static one => one.Key);
    }

    /// <summary>This node's positions in the tables that these sites want, and in as many others as fit.</summary>
    public IEnumerable<TablePosition> Describe(IEnumerable<SiteReport> sites) => sites
        .Where(static site => !Diagnosis.IsSilent(site)).SelectMany(static site => site.WantedTables)
        .Concat(served.Snapshot.Tables.Select(static table => table.Name)).Distinct().Take(MostTables)
        .Select(PositionOf).OfType<TablePosition>();

    /// <returns>Null: this node's copy is faulty, so it says nothing about the site.</returns>
    private TablePosition? PositionOf(string name)
    {
        TableSnapshot tables = served.Snapshot;
        if (tables.Find(name) is not { } table)
            return tables.Faults.ContainsKey(name) ? null : new TablePosition { Table = name };
        if (table.Group.Withheld is not null || table.TryStatus() is not { } status)
            return null;
        return new TablePosition
        {
            Table = name,
            Incarnation = (ulong)table.Incarnation.Number,
            Revision = table.HasArrived ? (ulong)status.Applied.Revision : 0,
            ChainHash = WireBytes.Hash(status.Applied.Chain.Value),
        };
    }
}
