using Regatta.Core;
using Regatta.Tables;

namespace Regatta.Replication.Pull;

/// <summary>Fetches snapshots for tables whose next revision was compacted at the leader site. Thread-safe.</summary>
public interface ISnapshotSource
{
    /// <summary>Stages a snapshot on a majority of the site's nodes. A later call continues an interrupted one.</summary>
    /// <param name="table">The table's name at the leader site.</param>
    /// <param name="leastRevision">Minimum revision of the snapshot.</param>
    /// <returns>The command to propose to the group.</returns>
    /// <exception cref="IOException">No snapshot is available now. The message says why.</exception>
    /// <exception cref="TimeoutException">The leader site did not answer.</exception>
    /// <exception cref="InvalidDataException">The snapshot is damaged, or of another incarnation.</exception>
    /// <exception cref="TableClosedException">The table's group no longer runs on this node.</exception>
    Task<InstallCommand> StageAsync(
        ITableGroup group, string table, Incarnation incarnation, long leastRevision, CancellationToken cancellationToken);
}
