using Microsoft.Win32.SafeHandles;
using Regatta.Storage;

namespace Regatta.Tables.Snapshots;

/// <summary>Each kind of reader has its own limit, so that none can keep another from its snapshots.</summary>
internal enum SnapshotReader
{
    Node,
    OtherSite,
    Backup,
}

/// <summary>
/// A snapshot on this node's disk that other nodes are downloading. The lock of <see cref="SnapshotSource"/> guards its readers and
/// timestamps.
/// </summary>
internal sealed class ServedSnapshot(Guid id, long group, UInt128 staged, string directory)
{
    public Guid Id => id;

    public long Group => group;

    /// <summary>Hash of the staged snapshot that it is a copy of; 0: it was made from the table.</summary>
    public UInt128 Staged => staged;

    /// <summary>Nodes that have opened it and not closed it. A set, not a count, because requests may be repeated.</summary>
    public HashSet<long> Users { get; } = [];

    /// <summary>For whom it was created. It counts towards that limit.</summary>
    public SnapshotReader Reader { get; init; }

    /// <summary>Reads under way.</summary>
    public int Reading { get; set; }

    /// <summary>When it was opened or read last; a timestamp.</summary>
    public long UsedAt { get; set; }

    /// <summary>Timestamp of its completion.</summary>
    public long MadeAt { get; set; }

    /// <summary>Null until it is complete.</summary>
    public SnapshotManifest? Manifest { get; set; }

    /// <summary>Completes when the snapshot is complete, or with its failure. Independent of the request that started it.</summary>
    public Task<SnapshotManifest> Making { get; set; } = Task.FromException<SnapshotManifest>(new InvalidOperationException("not begun"));

    /// <summary>Takes as long as the disk needs to read the whole table.</summary>
    public SnapshotManifest Make(SnapshotOrigin origin, CancellationToken cancellationToken)
    {
        origin.Checkpoint(directory);
        return SnapshotManifest.Of(id, directory, origin.Term, cancellationToken);
    }

    /// <summary>The reply to a request that <see cref="Check"/> has accepted. Null if the snapshot was deleted meanwhile.</summary>
    public async Task<byte[]?> ReadAsync(SnapshotReadRequest request, CancellationToken cancellationToken)
    {
        try
        {
            string path = Path.Combine(directory, Manifest!.Files[request.File].Name);
            using SafeFileHandle file = File.OpenHandle(
                path, FileMode.Open, FileAccess.Read, FileShare.ReadWrite | FileShare.Delete, FileOptions.Asynchronous);
            byte[] reply = SnapshotReadReply.New(request.Count);
            Memory<byte> rest = SnapshotReadReply.Bytes(reply);
            for (long at = request.Offset; rest.Length > 0;)
            {
                int read = await RandomAccess.ReadAsync(file, rest, at, cancellationToken).ConfigureAwait(false);
                if (read == 0)
                    throw new StorageCorruptionException($"The file '{path}' ends at {at}, and was longer when the snapshot was made.");
                at += read;
                rest = rest[read..];
            }

            SnapshotReadReply.Seal(reply);
            return reply;
        }
        catch (Exception e) when (e is FileNotFoundException or DirectoryNotFoundException)
        {
            return null;
        }
    }

    /// <exception cref="InvalidDataException">The request is for something that the snapshot does not have.</exception>
    public void Check(SnapshotReadRequest request)
    {
        IReadOnlyList<SnapshotFile> files = Manifest!.Files;
        if (request.File >= files.Count)
            throw new InvalidDataException($"Snapshot {id} has {files.Count} files; number {request.File} was asked for.");
        SnapshotFile file = files[request.File];
        if (request.Offset > file.Bytes - request.Count)
            throw new InvalidDataException(
                $"File {file.Name} of snapshot {id} has {file.Bytes} bytes, "
                    + $"but {request.Count} were requested at offset {request.Offset}.");
    }

    /// <summary>
    /// Also deletes temporary directories of a failed checkpoint, whose links use disk space. Not synced: the scratch directory is emptied
    /// at every start.
    /// </summary>
    public void Delete()
    {
        foreach (string path in Directory.EnumerateDirectories(Path.GetDirectoryName(directory)!, Path.GetFileName(directory) + "*"))
            Directory.Delete(path, recursive: true);
    }
}
