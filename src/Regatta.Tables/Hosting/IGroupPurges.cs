namespace Regatta.Tables.Hosting;

/// <summary>
/// Removes the bytes of old revisions and of deleted groups from this node's disk. One purge may run at a time; the other members are
/// thread-safe. Every step can be repeated after a crash.
/// </summary>
public interface IGroupPurges
{
    /// <summary>The directories in quarantine, which no purge touches.</summary>
    IEnumerable<string> Quarantined { get; }

    /// <summary>
    /// Returns the revision up to which a running group's history has been purged, or null if it has not been purged. Installing a snapshot
    /// resets this to null.
    /// </summary>
    long? PurgedThrough(long groupId);

    /// <summary>Whether a deleted group's data has been purged from this node's files.</summary>
    bool IsGone(long groupId);

    /// <summary>
    /// Lists the directories with a running group's former databases and incoming snapshots, relative to the data directory.
    /// </summary>
    IEnumerable<string> OtherStates(long groupId);

    /// <summary>Removes the changes up to a revision from a group's state, changelog, Raft log and snapshots.</summary>
    /// <returns>Null if the purge is done. Otherwise a description of what blocks it; call again later.</returns>
    /// <exception cref="Core.TableClosedException">The group does not run, or its state was replaced.</exception>
    Task<string?> PurgeAsync(long groupId, long through, CancellationToken cancellationToken);

    /// <summary>
    /// Purges the data of deleted groups that remains in Raft log files and snapshots after <see cref="IGroupHost.DropAsync"/>.
    /// </summary>
    /// <param name="deleted">All groups that were ever deleted and are no longer <see cref="IGroupHost.OnDisk"/>.</param>
    /// <returns>Null if the purge is done. Otherwise a description of what blocks it; call again later.</returns>
    Task<string?> PurgeDeletedAsync(IReadOnlySet<long> deleted, CancellationToken cancellationToken);
}
