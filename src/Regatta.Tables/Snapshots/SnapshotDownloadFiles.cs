using Microsoft.Win32.SafeHandles;
using Regatta.Platform;
using Regatta.Storage.Files;

namespace Regatta.Tables.Snapshots;

/// <summary>
/// Manages the local files of a snapshot download, so that it can be resumed. Files under <c>state/</c> are complete, verified against the
/// manifest and synced. Files under <c>parts/</c> are incomplete, and are verified once they are complete. Not thread-safe.
/// </summary>
/// <remarks>
/// The manifest is stored as received, as a <see cref="SnapshotOpenReply"/>. It is needed only to resume a download, so if it is damaged
/// the fetch simply starts over.
/// </remarks>
internal sealed class SnapshotDownloadFiles(SnapshotDownloadPaths paths)
{
    /// <summary>The bytes of all complete and incomplete files.</summary>
    public long Bytes => new[] { paths.PartialFilesDirectory, paths.CompleteFilesDirectory }.Where(Directory.Exists)
        .Sum(static directory => new DirectoryInfo(directory).EnumerateFiles().Sum(static file => file.Length));

    public SnapshotManifest? ReadManifest()
    {
        if (!File.Exists(paths.ManifestPath) || !Directory.Exists(paths.PartialFilesDirectory)
            || !Directory.Exists(paths.CompleteFilesDirectory))
            return null;
        try
        {
            return SnapshotOpenReply.Decode(File.ReadAllBytes(paths.ManifestPath)).Manifest;
        }
        catch (InvalidDataException)
        {
            return null;
        }
    }

    /// <summary>
    /// Prepares to download a snapshot. Keeps the files from an earlier download whose name, length and hash match. SST files are
    /// immutable, so two snapshots of a table share most of their files.
    /// </summary>
    public void Prepare(SnapshotManifest manifest)
    {
        HashSet<SnapshotFile> oldFiles = [.. ReadManifest()?.Files ?? []];
        HashSet<string> reusableNames = [.. manifest.Files.Where(oldFiles.Contains).Select(file => file.Name)];
        foreach (string directory in new[] { paths.PartialFilesDirectory, paths.CompleteFilesDirectory })
        {
            DurableFile.CreateDirectory(directory);
            foreach (string path in Directory.EnumerateFiles(directory).Where(path => !reusableNames.Contains(Path.GetFileName(path))))
                File.Delete(path);
            // Sync the deletions before writing the new manifest. Otherwise, a deleted file could reappear after a power loss and be
            // mistaken for part of the new snapshot.
            DurableFile.SyncDirectory(directory);
        }

        DurableFile.Replace(paths.ManifestPath, new SnapshotOpenReply(SnapshotOpenStatus.Ready, manifest).Encode());
    }

    public bool IsComplete(SnapshotFile file)
    {
        FileInfo info = new(Path.Combine(paths.CompleteFilesDirectory, file.Name));
        return info.Exists && info.Length == file.Bytes;
    }

    public long GetDownloadedBytes(SnapshotFile file)
    {
        FileInfo info = new(GetPartialFilePath(file));
        return info.Exists ? info.Length : 0;
    }

    /// <summary>Opens an incomplete file to continue at <paramref name="offset"/>; later bytes are truncated.</summary>
    public SafeFileHandle OpenPartialFile(SnapshotFile file, long offset)
    {
        SafeFileHandle handle = File.OpenHandle(
            GetPartialFilePath(file), FileMode.OpenOrCreate, FileAccess.Write, FileShare.Read, FileOptions.Asynchronous);
        if (RandomAccess.GetLength(handle) != offset)
            RandomAccess.SetLength(handle, offset);
        return handle;
    }

    /// <summary>Verifies a fully downloaded file, syncs it and moves it to <c>state/</c>. Deletes the file if verification fails.</summary>
    /// <returns>True if the file's length and hash match the manifest.</returns>
    public bool TryComplete(SnapshotFile file, CancellationToken cancellationToken)
    {
        string part = GetPartialFilePath(file);
        if (SnapshotFile.FromPath(part, cancellationToken) != file)
        {
            File.Delete(part);
            return false;
        }

        using (SafeFileHandle handle = File.OpenHandle(part, FileMode.Open, FileAccess.Write))
            DurableFile.Sync(handle, part);
        FileSystem.Replace(part, Path.Combine(paths.CompleteFilesDirectory, file.Name));
        return true;
    }

    public void SyncDirectories()
    {
        DurableFile.SyncDirectory(paths.CompleteFilesDirectory);
        DurableFile.SyncDirectory(paths.PartialFilesDirectory);
    }

    private string GetPartialFilePath(SnapshotFile file) => Path.Combine(paths.PartialFilesDirectory, file.Name);
}
