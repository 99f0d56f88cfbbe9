using Regatta.Core;
using Regatta.Storage.Stores;

namespace Regatta.Tables.State;

/// <summary>
/// The storage operations that a table's Raft group needs: writes, flushes and snapshot installation. Tests use an in-memory implementation
/// to simulate crashes.
/// </summary>
/// <remarks>Disposing the storage cancels running reads.</remarks>
internal interface IGroupStorage : IDisposable
{
    ITableStore Store { get; }

    /// <summary>
    /// The applied index and revision as of the last flush, read from disk. The Raft log may be compacted up to that index.
    /// </summary>
    AppliedState Flushed { get; }

    /// <summary>Estimated bytes on disk and in write buffers.</summary>
    long EstimatedBytes { get; }

    /// <summary>The oldest revision in the changelog, or 0 if the changelog is empty.</summary>
    long OldestRevision { get; }

    /// <summary>
    /// Whether a flush is due because so many deleted records are in memory that range reads are slow. See
    /// <see cref="TableStore.HasManyDeletions"/>.
    /// </summary>
    bool HasManyDeletions { get; }

    /// <summary>
    /// The error that RocksDB's background work has reported, or null if there is none. After an error, the node must stop.
    /// </summary>
    string? BackgroundError { get; }

    /// <summary>Whether a flush fits on the disk. If not, it must wait: the Raft log still has the writes.</summary>
    bool HasSpaceToFlush => true;

    void Flush();

    /// <summary>Compacts the changelog, and merges small files.</summary>
    /// <returns>True if more work remains.</returns>
    bool CompactAndCheckPending();

    /// <inheritdoc cref="TableStore.RecordSkippedBatch"/>
    void RecordSkippedBatch(long index, ReplicatedBatch batch);

    /// <summary>
    /// Replaces the table's database with a previously downloaded snapshot, without blocking readers. The change is durable on return.
    /// Called only while applying a Raft entry.
    /// </summary>
    /// <param name="recordSwitch">
    /// Records in the Raft log that the table uses the new database. Completes when that record is synced.
    /// </param>
    /// <returns>False if this node does not have the snapshot.</returns>
    /// <exception cref="InvalidDataException">The snapshot is damaged. The node must stop.</exception>
    bool TryInstallSnapshot(InstallCommand install, long index, long term, Func<UInt128, Task> recordSwitch);

    /// <summary>Completes when the state is disposed and all reads have ended. Then its files can be reopened, moved or deleted.</summary>
    Task Closed { get; }
}
