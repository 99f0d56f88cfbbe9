using Microsoft.Win32.SafeHandles;
using Regatta.Core;
using Regatta.Storage.Files;
using Regatta.Storage.Rocks;
using Regatta.Storage.Stores;

namespace Regatta.Tables.Snapshots;

/// <summary>
/// A snapshot whose files were built from a stream of key-value records, rather than copied from a live table.
/// <see cref="ExternalSnapshotServer"/> can serve it. Disposing this object deletes the files. Thread-safe.
/// </summary>
internal sealed class BuiltSnapshot : ISnapshotFileSet
{
    private readonly string _root;

    private BuiltSnapshot(string root, SnapshotManifest manifest) => (_root, Manifest) = (root, manifest);

    public SnapshotManifest Manifest { get; }

    public async Task<ReadOnlyMemory<byte>> ReadAsync(int file, long offset, int count, CancellationToken cancellationToken)
    {
        using SafeFileHandle handle = File.OpenHandle(Path.Combine(GetFilesPath(_root), Manifest.Files[file].Name));
        byte[] bytes = new byte[count];
        return bytes.AsMemory(0, await RandomAccess.ReadAsync(handle, bytes, offset, cancellationToken).ConfigureAwait(false));
    }

    /// <summary>Hard-links the files into a download directory. A fetch of this snapshot then finds nothing left to copy.</summary>
    public void LinkInto(SnapshotDownloadPaths paths)
    {
        paths.Remove();
        new SnapshotDownloadFiles(paths).Prepare(Manifest);
        DurableFile.LinkFiles(GetFilesPath(_root), paths.CompleteFilesDirectory);
    }

    public ValueTask DisposeAsync()
    {
        Directory.Delete(_root, recursive: true);
        return ValueTask.CompletedTask;
    }

    /// <param name="scratchPath">The directory in which to build the files. The node empties it at startup.</param>
    internal static async Task<ISnapshotFileSet> BuildAsync(
        string scratchPath, Incarnation incarnation, long revision, SiteEpoch epoch, HistoryBreak historyBreak,
        IAsyncEnumerable<IReadOnlyList<ImportedRecord>> pages, StorageEnvironment environment, CancellationToken cancellationToken)
    {
        Guid id = Guid.NewGuid();
        string root = Directory.CreateDirectory(Path.Combine(scratchPath, $"build{id:N}")).FullName;
        try
        {
            using (TableBulkLoader loader = new(Path.Combine(root, "table"), incarnation, environment))
            {
                await foreach (IReadOnlyList<ImportedRecord> page in pages.WithCancellation(cancellationToken).ConfigureAwait(false))
                    await Task.Run(() => loader.Add(page), cancellationToken).ConfigureAwait(false);
                await Task.Run(() => loader.Complete(revision, epoch, historyBreak, GetFilesPath(root)), cancellationToken)
                    .ConfigureAwait(false);
            }

            return new BuiltSnapshot(root, await Task.Run(
                () => SnapshotManifest.FromDirectory(id, GetFilesPath(root), static () => 0, cancellationToken),
                cancellationToken).ConfigureAwait(false));
        }
        catch
        {
            Directory.Delete(root, recursive: true);
            throw;
        }
    }

    private static string GetFilesPath(string root) => Path.Combine(root, "files");
}
