namespace Regatta.Tables.Hosting;

/// <summary>
/// Removes the bytes of old revisions and of deleted groups from this node's disk. One purge may run at a time; the other members are
/// thread-safe. Every step can be repeated after a crash.
/// </summary>
public interface IGroupPurges
{
    /// <summary>The directories in quarantine, which no purge touches.</summary>
    IEnumerable<string> Quarantined { get; }

    /// <summary>Up to which revision a running group is purged. Null: not at all, or not since a snapshot replaced its state.</summary>
    long? PurgedThrough(long groupId);

    /// <summary>Whether a deleted group has left all files.</summary>
    bool IsGone(long groupId);

    /// <summary>A running group's former states and incoming snapshots, as paths relative to the data directory.</summary>
    IEnumerable<string> OtherStates(long groupId);

    /// <summary>Removes the changes up to a revision from a group's state, changelog, Raft log and snapshots.</summary>
    /// <returns>Null: done. Otherwise what the purge waits for, as a clause; call again later.</returns>
    /// <exception cref="Core.TableClosedException">The group does not run, or its state was replaced.</exception>
    Task<string?> PurgeAsync(long groupId, long through, CancellationToken cancellationToken);

    /// <summary>Removes what <see cref="IGroupHost.DropAsync"/> has left in the files of the Raft log and in snapshots.</summary>
    /// <param name="deleted">All groups that were ever deleted and are no longer <see cref="IGroupHost.OnDisk"/>.</param>
    /// <returns>As <see cref="PurgeAsync"/>.</returns>
    Task<string?> PurgeDeletedAsync(IReadOnlySet<long> deleted, CancellationToken cancellationToken);
}
