namespace Regatta.Tables.Snapshots;

/// <summary>The files of one state of a table. They do not change, and disposing deletes them. Thread-safe.</summary>
public interface ITableFiles : IAsyncDisposable
{
    SnapshotManifest Manifest { get; }

    /// <param name="file">Index in the manifest, from 0.</param>
    /// <param name="count">1 to 1 MiB; within the file.</param>
    /// <exception cref="InvalidDataException">The manifest has no such part.</exception>
    /// <exception cref="IOException">The table was deleted.</exception>
    Task<ReadOnlyMemory<byte>> ReadAsync(int file, long offset, int count, CancellationToken cancellationToken);
}
