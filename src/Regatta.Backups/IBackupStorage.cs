namespace Regatta.Backups;

/// <summary>Stores backups as immutable files with names such as <c>files/NAME</c>. Thread-safe.</summary>
public interface IBackupStorage : IDisposable
{
    /// <summary>Whether the storage guards its files with checksums of its own, so that they need to be read back less often.</summary>
    bool HasChecksums => false;

    /// <summary>The files in a folder, sorted by name; none if it does not exist.</summary>
    /// <exception cref="IOException">The storage cannot be reached.</exception>
    Task<IReadOnlyList<StoredFile>> ListAsync(string folder, CancellationToken cancellationToken);

    /// <summary>Opens a file as a seekable stream, which the caller disposes.</summary>
    /// <exception cref="FileNotFoundException">There is no such file.</exception>
    /// <exception cref="IOException">The storage cannot be reached.</exception>
    Task<Stream> ReadAsync(string name, CancellationToken cancellationToken);

    /// <summary>
    /// Writes a file atomically, replacing any existing one. The file becomes visible only when it is complete and durable.
    /// </summary>
    /// <param name="write">Writes the content. If it throws, nothing is stored.</param>
    /// <exception cref="IOException">The storage cannot be reached, or is full.</exception>
    Task WriteAsync(string name, Func<Stream, Task> write, CancellationToken cancellationToken);

    /// <summary>Returns when the storage will delete an existing file by a rule of its own, or null if it announces nothing.</summary>
    /// <exception cref="IOException">The storage cannot be reached.</exception>
    Task<DateTimeOffset?> FindExpiryAsync(string name, CancellationToken cancellationToken) => Task.FromResult<DateTimeOffset?>(null);

    /// <summary>Deletes a file if it exists.</summary>
    /// <exception cref="IOException">The storage cannot be reached.</exception>
    Task DeleteAsync(string name, CancellationToken cancellationToken);
}

/// <param name="Name">The file's name without its folder.</param>
/// <param name="WrittenAt">When the file was written, according to the storage's clock.</param>
public readonly record struct StoredFile(string Name, long Bytes, DateTimeOffset WrittenAt);
