using Regatta.Protocol.V1Ext;

namespace Regatta.Backups;

public interface IBackupSource
{
    /// <summary>The name of the node that the files come from, or null if they can come from any node of the site.</summary>
    string? NodeName { get; }

    /// <summary>Whether the source has no good copy of a table, so that a backup of all tables must leave it out.</summary>
    bool IsDamaged(string table) => false;

    /// <summary>Reads the names of all tables and the access rules. The result is at least as recent as the start of this call.</summary>
    /// <exception cref="SourceUnavailableException">The site cannot be reached now.</exception>
    Task<CatalogueCopy> CopyCatalogueAsync(CancellationToken cancellationToken);

    /// <summary>
    /// Takes a snapshot of a table that is at least as recent as the start of this call. Null if the table does not exist.
    /// </summary>
    /// <exception cref="SourceUnavailableException">The site cannot be reached now.</exception>
    Task<IBackupSnapshot?> OpenSnapshotAsync(string table, CancellationToken cancellationToken);
}

/// <summary>A temporary snapshot of a table's files at one revision, for a backup to read. Disposing deletes it. Not thread-safe.</summary>
public interface IBackupSnapshot : IAsyncDisposable
{
    TableFiles Files { get; }

    /// <exception cref="SourceUnavailableException">
    /// The node is unreachable or has deleted the snapshot. The caller should take a new snapshot.
    /// </exception>
    Task<ReadOnlyMemory<byte>> ReadAsync(FilePart part, CancellationToken cancellationToken);
}

/// <summary>Thrown when the site that is being backed up is temporarily unreadable; a retry may succeed.</summary>
public sealed class SourceUnavailableException(string message, Exception? cause = null) : IOException(message, cause);

/// <summary>Restores a table from a backup's files, calling <c>read</c> to fetch each part of a file.</summary>
public delegate Task<RestoredTable> RestoreCall(
    RestoreTable table, Func<FilePart, CancellationToken, Task<ReadOnlyMemory<byte>>> read, CancellationToken cancellationToken);
