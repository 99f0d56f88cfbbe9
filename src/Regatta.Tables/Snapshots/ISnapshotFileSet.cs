namespace Regatta.Tables.Snapshots;

/// <summary>The immutable files of a point-in-time copy of a table. Disposing deletes them. Thread-safe.</summary>
public interface ISnapshotFileSet : IAsyncDisposable
{
    SnapshotManifest Manifest { get; }

    /// <param name="file">The file's zero-based index in the manifest.</param>
    /// <param name="count">The number of bytes to read, from 1 byte to 1 MiB. The range must lie within the file.</param>
    /// <exception cref="InvalidDataException">The file index or the byte range is out of bounds.</exception>
    /// <exception cref="IOException">The table was deleted.</exception>
    Task<ReadOnlyMemory<byte>> ReadAsync(int file, long offset, int count, CancellationToken cancellationToken);
}
