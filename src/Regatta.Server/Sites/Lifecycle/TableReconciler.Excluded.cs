using Regatta.Server.Catalogue;

namespace Regatta.Server.Sites.Lifecycle;

// Stops serving the tables that this site is not allowed to have. Their Raft groups keep running: see docs/design/decisions/0056.
internal sealed partial class TableReconciler
{
    private Placement? _placement;

    /// <summary>
    /// Reads the list of tables and this site's placement (the tables it is allowed to have) at the same catalogue revision.
    /// </summary>
    private CatalogueState Read()
    {
        (CatalogueState state, _placement) = catalogue.Read(view => (CatalogueState.Read(view), placements.OwnIn(view)));
        // If an excluded table is now allowed at this site, forget it so that it is reopened. This resets its outdated fetch status and
        // staleness.
        foreach (ServedTable gained in served.Snapshot.Excluded.Where(table => !IsExcluded(table)))
            _running.Remove(gained.Group.GroupId);
        return state;
    }

    private bool IsExcluded(ServedTable table) => _placement?.Covers(table.Name) == false;

    /// <summary>
    /// Marks tables that this site is not allowed to store as not yet fetched. This keeps their leftover data from being mistaken for a
    /// full copy, even by <c>regatta site recover</c>.
    /// </summary>
    private void Exclude(ServedTable[] tables)
    {
        foreach (ServedTable table in tables)
            table.Replaced = null;
        long[] arrived = [.. tables.Select(static table => table.Group.GroupId).Where(id => arrivals.Of(id).Revision != Arrival.Unknown)];
        if (arrived.Length > 0)
            arrivals.Expect(arrived, host.OnDisk);
    }
}
