using Regatta.Server.Catalogue;

namespace Regatta.Server.Lifecycle;

// Stops serving the tables that this site is not allowed to have. Their Raft groups keep running: see
// docs/design/replication.md#tables-per-site.
internal sealed partial class TableReconciler
{
    private Placement? _placement;

    /// <summary>This site's placement in the catalogue, which the served tables might not reflect yet. Thread-safe.</summary>
    public Placement? ReadPlacement() => catalogue.Read(placements.ReadLocalPlacement);

    /// <summary>
    /// Reads the list of tables and this site's placement (the tables it is allowed to have) at the same catalogue revision.
    /// </summary>
    private CatalogueState ReadCatalogue()
    {
        (CatalogueState state, _placement) = catalogue.Read(view => (CatalogueState.Read(view), placements.ReadLocalPlacement(view)));
        // If this site may now store a table that was excluded, remove the table from _runningTables so that it is reopened. Reopening
        // resets two outdated values: whether the table has been fetched, and how stale it is.
        foreach (ServedTable gained in served.Snapshot.ExcludedByPlacement.Where(table => !IsExcluded(table)))
            _runningTables.Remove(gained.Group.GroupId);
        return state;
    }

    private bool IsExcluded(ServedTable table) => _placement?.Covers(table.Name) == false;

    /// <summary>
    /// Marks the given tables as not yet fetched. This site is not allowed to store them, and any data left on disk must not be mistaken
    /// for a full copy, even by <c>regatta site recover</c>.
    /// </summary>
    private void ResetInitialSync(ServedTable[] tables)
    {
        foreach (ServedTable table in tables)
            table.Predecessor = null;
        long[] arrived = [.. tables.Select(static table => table.Group.GroupId)
            .Where(id => initialSync.Get(id).TargetRevision < InitialSyncTarget.ReusedGroupRevision)];
        if (arrived.Length > 0)
            initialSync.ExpectGroups(arrived, host.GroupsOnDisk);
    }
}
