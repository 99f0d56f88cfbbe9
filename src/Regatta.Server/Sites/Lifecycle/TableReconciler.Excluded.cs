using Regatta.Server.Catalogue;

namespace Regatta.Server.Sites.Lifecycle;

// Keeps the tables that this site may not have from being served. Their Raft groups go on: see docs/design/decisions/0056.
internal sealed partial class TableReconciler
{
    private Placement? _placement;

    /// <summary>Reads the tables and this site's placement at one revision.</summary>
    private CatalogueState Read()
    {
        (CatalogueState state, _placement) = catalogue.Read(view => (CatalogueState.Read(view), placements.OwnIn(view)));
        // A table that the site gains is opened like a new one, without its former arrival and watermarks.
        foreach (ServedTable gained in served.Snapshot.Excluded.Where(table => !IsExcluded(table)))
            _running.Remove(gained.Group.GroupId);
        return state;
    }

    private bool IsExcluded(ServedTable table) => _placement?.Covers(table.Name) == false;

    /// <summary>Whatever is left of these tables no longer counts as complete, also for <c>regatta site recover</c>.</summary>
    private void Exclude(ServedTable[] tables)
    {
        foreach (ServedTable table in tables)
            table.Replaced = null;
        long[] arrived = [.. tables.Select(static table => table.Group.GroupId).Where(id => arrivals.Of(id).Revision != Arrival.Unknown)];
        if (arrived.Length > 0)
            arrivals.Expect(arrived, host.OnDisk);
    }
}
