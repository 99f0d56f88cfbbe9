using Microsoft.Win32.SafeHandles;
using Regatta.Storage;

namespace Regatta.Tables.Snapshots;

/// <summary>Each kind has its own limit on open snapshots, so that it cannot starve the others.</summary>
internal enum SnapshotClientKind
{
    SameSiteNode,
    OtherSite,
    Backup,
}

/// <summary>
/// A snapshot on this node's disk that other nodes are downloading. The lock of <see cref="SnapshotSource"/> guards its readers and
/// timestamps.
/// </summary>
internal sealed class ServedSnapshot(Guid id, long group, UInt128 stagedHash, string directory)
{
    public Guid Id => id;

    public long Group => group;

    /// <summary>
    /// Identifies the source of the files: 0 for the live table, or otherwise the hash of a snapshot that awaits installation on this node.
    /// </summary>
    public UInt128 StagedHash => stagedHash;

    /// <summary>
    /// The nodes that have this snapshot open. A set rather than a count, because open and close requests can be repeated.
    /// </summary>
    public HashSet<long> ClientIds { get; } = [];

    public SnapshotClientKind ClientKind { get; init; }

    public int ActiveReadCount { get; set; }

    public long LastUsedAt { get; set; }

    public long ReadyAt { get; set; }

    /// <summary>Null while the snapshot is being created.</summary>
    public SnapshotManifest? Manifest { get; set; }

    /// <summary>Keeps running if the request that started it is cancelled.</summary>
    public Task<SnapshotManifest> CreationTask { get; set; } =
        Task.FromException<SnapshotManifest>(new InvalidOperationException("not begun"));

    /// <summary>Creates the checkpoint and hashes its files. Slow, because it reads the whole table.</summary>
    public SnapshotManifest Create(SnapshotCallbacks callbacks, CancellationToken cancellationToken)
    {
        callbacks.Checkpoint(directory);
        return SnapshotManifest.FromDirectory(id, directory, callbacks.GetTerm, cancellationToken);
    }

    /// <summary>
    /// Reads the requested bytes and returns the encoded reply, or null if the snapshot has been deleted. Validate the request with
    /// <see cref="Validate"/> first.
    /// </summary>
    public async Task<byte[]?> ReadAsync(SnapshotReadRequest request, CancellationToken cancellationToken)
    {
        try
        {
            string path = Path.Combine(directory, Manifest!.Files[request.FileIndex].Name);
            using SafeFileHandle file = File.OpenHandle(
                path, FileMode.Open, FileAccess.Read, FileShare.ReadWrite | FileShare.Delete, FileOptions.Asynchronous);
            byte[] reply = SnapshotReadReply.Allocate(request.Count);
            Memory<byte> rest = SnapshotReadReply.GetPayload(reply);
            for (long offset = request.Offset; rest.Length > 0;)
            {
                int read = await RandomAccess.ReadAsync(file, rest, offset, cancellationToken).ConfigureAwait(false);
                if (read == 0)
                    throw new StorageCorruptionException($"The file '{path}' ends at {offset}, and was longer when the snapshot was made.");
                offset += read;
                rest = rest[read..];
            }

            SnapshotReadReply.WriteChecksum(reply);
            return reply;
        }
        catch (Exception e) when (e is FileNotFoundException or DirectoryNotFoundException)
        {
            return null;
        }
    }

    /// <exception cref="InvalidDataException">The file index or the byte range is out of bounds.</exception>
    public void Validate(SnapshotReadRequest request)
    {
        IReadOnlyList<SnapshotFile> files = Manifest!.Files;
        if (request.FileIndex >= files.Count)
            throw new InvalidDataException($"Snapshot {id} has {files.Count} files; number {request.FileIndex} was asked for.");
        SnapshotFile file = files[request.FileIndex];
        if (request.Offset > file.Bytes - request.Count)
            throw new InvalidDataException(
                $"File {file.Name} of snapshot {id} has {file.Bytes} bytes, "
                    + $"but {request.Count} were requested at offset {request.Offset}.");
    }

    /// <summary>
    /// Deletes the snapshot, and any temporary directories left by a failed checkpoint. No fsync is needed: they are all in the scratch
    /// directory, which the node empties at startup.
    /// </summary>
    public void Delete()
    {
        foreach (string path in Directory.EnumerateDirectories(Path.GetDirectoryName(directory)!, Path.GetFileName(directory) + "*"))
            Directory.Delete(path, recursive: true);
    }
}
