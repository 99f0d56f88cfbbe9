namespace Regatta.Tables.Hosting;

/// <summary>
/// Physically removes old revisions and the data of deleted Raft groups from this node's disk. A purge can safely be repeated after a
/// crash. Thread-safe, except that only one purge may run at a time.
/// </summary>
public interface IGroupPurges
{
    /// <summary>
    /// The paths of the quarantine directories, which hold table data that the node no longer uses. Purges leave them unchanged.
    /// </summary>
    IEnumerable<string> QuarantinePaths { get; }

    /// <summary>Returns null if the running group has not been purged. Installing a snapshot resets this to null.</summary>
    long? GetPurgedRevision(long groupId);

    bool IsDeletedGroupPurged(long groupId);

    /// <summary>
    /// Lists the directories that hold extra copies of a running group's table: databases that it no longer uses, and downloaded snapshots.
    /// The paths are relative to the data directory.
    /// </summary>
    IEnumerable<string> ListExtraCopies(long groupId);

    /// <summary>Removes a table's history, up to the given revision, from its database, changelog, Raft log and snapshots.</summary>
    /// <returns>Null if the purge is done. Otherwise a description of what blocks it; call again later.</returns>
    /// <exception cref="Core.TableClosedException">The group is not running, or its database was replaced.</exception>
    Task<string?> PurgeAsync(long groupId, long throughRevision, CancellationToken cancellationToken);

    /// <summary>
    /// Removes the data of deleted groups from Raft log files and snapshots, where <see cref="IGroupHost.DropAsync"/> leaves it.
    /// </summary>
    /// <param name="deletedGroups">
    /// The ids of all groups that were ever deleted, except those still listed in <see cref="IGroupHost.GroupsOnDisk"/>.
    /// </param>
    /// <returns>Null if the purge is done. Otherwise a description of what blocks it; call again later.</returns>
    Task<string?> PurgeDeletedAsync(IReadOnlySet<long> deletedGroups, CancellationToken cancellationToken);
}
