using System.Collections.Concurrent;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using Regatta.Tables;

namespace Regatta.Server.Health.Reports;

/// <summary>
/// Provides the table positions (revision and chain hash) for this site's health report. Positions change with every write, so a table is
/// included only if a client at some site has recently asked about it. Thread-safe.
/// </summary>
internal sealed class TablePositionTracker(ServedTables served, HealthReportCache latest, TimeProvider time)
{
    public const int MaxTrackedTables = 16;

    private static readonly TimeSpan TrackingTtl = TimeSpan.FromSeconds(30);
    private static readonly TimeSpan RecentRequestWindow = TimeSpan.FromMilliseconds(500);

    private readonly ConcurrentDictionary<string, long> _requestedAtByTable = new(StringComparer.Ordinal);

    /// <summary>Raised when a client asks how far the sites have replicated a table that this node is not tracking yet.</summary>
    public WakeAllSignal TrackingStarted { get; } = new();

    public bool HasTrackedTables => TrackedByAnySite().Any();

    /// <summary>
    /// Records that a client wants to know how far each site has replicated these tables. The client can be connected to any node of this
    /// site or of a downstream site.
    /// </summary>
    public void Track(params IEnumerable<string> tables)
    {
        foreach (string table in tables.Take(MaxTrackedTables).Where(table => served.Snapshot.Find(table) is not null))
        {
            bool isNew = !_requestedAtByTable.ContainsKey(table);
            _requestedAtByTable[table] = time.GetTimestamp();
            if (isNew)
                TrackingStarted.Raise();
        }
    }

    /// <summary>
    /// Returns the tables whose replication progress a client has asked about in the last half second. The names are sent to the leader
    /// site, which then asks every site which revisions it has reached.
    /// </summary>
    public IEnumerable<string> RecentlyRequested() =>
        _requestedAtByTable.Where(pair => time.GetElapsedTime(pair.Value) < RecentRequestWindow).Select(static pair => pair.Key);

    /// <summary>
    /// Returns the tables whose revision and chain hash this node was recently asked to report, the latest request first.
    /// </summary>
    public IEnumerable<string> TrackedTables()
    {
        foreach (KeyValuePair<string, long> expired in _requestedAtByTable.Where(pair => time.GetElapsedTime(pair.Value) > TrackingTtl))
            _requestedAtByTable.TryRemove(expired);
        return _requestedAtByTable.ToArray().OrderByDescending(static pair => pair.Value).Take(MaxTrackedTables)
            .Select(static pair => pair.Key);
    }

    /// <summary>
    /// Returns the positions (revision and history hash) of tables on this node, ordered by table name. A table is included only if a
    /// client at some site has recently asked for its position.
    /// </summary>
    public IEnumerable<TablePosition> GetPositions() =>
        TrackedByAnySite().Distinct().Take(MaxTrackedTables).Order(StringComparer.Ordinal).Select(PositionOf).OfType<TablePosition>();

    private IEnumerable<string> TrackedByAnySite() => TrackedTables().Concat(latest.AllReports
        .Where(stored => stored.Report.WantedTables.Count > 0 && latest.IsRecent(stored))
        .OrderByDescending(static stored => stored.Report.Leads).SelectMany(static stored => stored.Report.WantedTables));

    /// <summary>Returns the table's revision on this node, and the running hash of its history.</summary>
    /// <returns>Null if this node's copy of the table is faulty, and so does not represent the site.</returns>
    private TablePosition? PositionOf(string name)
    {
        ServedTableSet tables = served.Snapshot;
        if (tables.Find(name) is not { } table)
            return tables.Faults.ContainsKey(name) ? null : new TablePosition { Table = name };
        if (table.Group.UnavailableReason is not null)
            return null;
        GroupStatus status = table.Group.Status;
        return new TablePosition
        {
            Table = name,
            Incarnation = (ulong)table.Incarnation.Number,
            Revision = table.IsInitialSyncDone ? (ulong)status.Applied.Revision : 0,
            ChainHash = WireBytes.EncodeHash(status.Applied.Chain.Value),
        };
    }
}
