using Regatta.Core;
using Regatta.Tables;

namespace Regatta.Replication.Pull;

/// <summary>Fetches a table's snapshot when the leader site has already compacted the changes that this site needs. Thread-safe.</summary>
public interface ISnapshotSource
{
    /// <summary>
    /// Downloads a snapshot to a majority of this site's nodes, without installing it. If the download is interrupted, the next call
    /// resumes it.
    /// </summary>
    /// <param name="table">The table's name at the leader site.</param>
    /// <returns>The command that installs the snapshot. The caller proposes it to the table's Raft group.</returns>
    /// <exception cref="IOException">No snapshot is available now. The message says why.</exception>
    /// <exception cref="TimeoutException">The leader site did not answer.</exception>
    /// <exception cref="InvalidDataException">The snapshot is damaged, or of another incarnation.</exception>
    /// <exception cref="TableClosedException">The table's group no longer runs on this node.</exception>
    Task<InstallCommand> DownloadAndStageAsync(
        ITableGroup group, string table, Incarnation incarnation, long minRevision, CancellationToken cancellationToken);
}
