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
internal sealed class SnapshotFiles(SnapshotPaths paths)
{
    /// <summary>The bytes of all complete and incomplete files.</summary>
    public long Bytes => new[] { paths.Parts, paths.State }.Where(Directory.Exists)
        .Sum(static directory => new DirectoryInfo(directory).EnumerateFiles().Sum(static file => file.Length));

    /// <summary>Reads the manifest of the download in progress. Returns null if it is missing or damaged.</summary>
    public SnapshotManifest? ReadManifest()
    {
        if (!File.Exists(paths.Manifest) || !Directory.Exists(paths.Parts) || !Directory.Exists(paths.State))
            return null;
        try
        {
            return SnapshotOpenReply.Decode(File.ReadAllBytes(paths.Manifest)).Manifest;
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
    public void Begin(SnapshotManifest manifest)
    {
        HashSet<SnapshotFile> former = [.. ReadManifest()?.Files ?? []];
        HashSet<string> kept = [.. manifest.Files.Where(former.Contains).Select(file => file.Name)];
        foreach (string directory in new[] { paths.Parts, paths.State })
        {
            DurableFile.CreateDirectory(directory);
            foreach (string path in Directory.EnumerateFiles(directory).Where(path => !kept.Contains(Path.GetFileName(path))))
                File.Delete(path);
            // Sync the deletions before writing the new manifest. Otherwise, a deleted file could reappear after a power loss and be
            // mistaken for part of the new snapshot.
            DurableFile.SyncDirectory(directory);
        }

        DurableFile.Replace(paths.Manifest, new SnapshotOpenReply(SnapshotOpenStatus.Ready, manifest).Encode());
    }

    public bool IsComplete(SnapshotFile file)
    {
        FileInfo found = new(Path.Combine(paths.State, file.Name));
        return found.Exists && found.Length == file.Bytes;
    }

    /// <summary>Returns how many bytes of an incomplete file have been downloaded.</summary>
    public long PartBytes(SnapshotFile file)
    {
        FileInfo found = new(PartPath(file));
        return found.Exists ? found.Length : 0;
    }

    /// <summary>Opens an incomplete file to continue at <paramref name="offset"/>; later bytes are truncated.</summary>
    public SafeFileHandle OpenPart(SnapshotFile file, long offset)
    {
        SafeFileHandle handle = File.OpenHandle(
            PartPath(file), FileMode.OpenOrCreate, FileAccess.Write, FileShare.Read, FileOptions.Asynchronous);
        if (RandomAccess.GetLength(handle) != offset)
            RandomAccess.SetLength(handle, offset);
        return handle;
    }

    /// <summary>Verifies a fully downloaded file, syncs it and moves it to <c>state/</c>. Deletes the file if verification fails.</summary>
    /// <returns>True if the file's length and hash match the manifest.</returns>
    public bool Complete(SnapshotFile file, CancellationToken cancellationToken)
    {
        string part = PartPath(file);
        if (SnapshotFile.Of(part, cancellationToken) != file)
        {
            File.Delete(part);
            return false;
        }

        using (SafeFileHandle handle = File.OpenHandle(part, FileMode.Open, FileAccess.Write))
            DurableFile.Sync(handle, part);
        FileSystem.Replace(part, Path.Combine(paths.State, file.Name));
        return true;
    }

    /// <summary>Syncs the download directories, so that the downloaded files survive a power loss.</summary>
    public void Finish()
    {
        DurableFile.SyncDirectory(paths.State);
        DurableFile.SyncDirectory(paths.Parts);
    }

    private string PartPath(SnapshotFile file) => Path.Combine(paths.Parts, file.Name);
}
