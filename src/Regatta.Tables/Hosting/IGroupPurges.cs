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
    /// The revision up to which a running group's history is purged. Null if it was never purged, or not since a snapshot replaced its
    /// data.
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

    /// <summary>Removes what <see cref="IGroupHost.DropAsync"/> has left in the files of the Raft log and in snapshots.</summary>
    /// <param name="deleted">All groups that were ever deleted and are no longer <see cref="IGroupHost.OnDisk"/>.</param>
    /// <returns>Null if the purge is done, otherwise what blocks it, as for <see cref="PurgeAsync"/>.</returns>
    Task<string?> PurgeDeletedAsync(IReadOnlySet<long> deleted, CancellationToken cancellationToken);
}
