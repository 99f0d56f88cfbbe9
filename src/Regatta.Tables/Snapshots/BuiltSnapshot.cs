using Microsoft.Win32.SafeHandles;
using Regatta.Core;
using Regatta.Storage.Files;
using Regatta.Storage.Rocks;
using Regatta.Storage.Stores;

namespace Regatta.Tables.Snapshots;

/// <summary>
/// A snapshot whose files were built from a stream of key-value records, rather than copied from a live table. <see cref="OfferedFiles"/>
/// can serve it. Disposing this object deletes the files. Thread-safe.
/// </summary>
internal sealed class BuiltSnapshot : ITableFiles
{
    private readonly string _root;

    private BuiltSnapshot(string root, SnapshotManifest manifest) => (_root, Manifest) = (root, manifest);

    public SnapshotManifest Manifest { get; }

    public async Task<ReadOnlyMemory<byte>> ReadAsync(int file, long offset, int count, CancellationToken cancellationToken)
    {
        using SafeFileHandle handle = File.OpenHandle(Path.Combine(FilesIn(_root), Manifest.Files[file].Name));
        byte[] bytes = new byte[count];
        return bytes.AsMemory(0, await RandomAccess.ReadAsync(handle, bytes, offset, cancellationToken).ConfigureAwait(false));
    }

    /// <summary>Hard-links the files into a download directory. A fetch of this snapshot then finds nothing left to copy.</summary>
    public void LinkInto(SnapshotPaths paths)
    {
        paths.Remove();
        new SnapshotFiles(paths).Begin(Manifest);
        DurableFile.LinkFiles(FilesIn(_root), paths.State);
    }

    public ValueTask DisposeAsync()
    {
        Directory.Delete(_root, recursive: true);
        return ValueTask.CompletedTask;
    }

    /// <summary>Builds a snapshot from the given pages of key-value records.</summary>
    /// <param name="scratch">The directory in which to build the files. The node empties it at startup.</param>
    internal static async Task<ITableFiles> OfAsync(
        string scratch, Incarnation incarnation, long revision, SiteEpoch epoch, IAsyncEnumerable<IReadOnlyList<LoadedRecord>> pages,
        StorageEnvironment environment, CancellationToken cancellationToken)
    {
        Guid id = Guid.NewGuid();
        string root = Directory.CreateDirectory(Path.Combine(scratch, $"build{id:N}")).FullName;
        try
        {
            using (TableLoader loader = new(Path.Combine(root, "table"), incarnation, environment))
            {
                await foreach (IReadOnlyList<LoadedRecord> page in pages.WithCancellation(cancellationToken).ConfigureAwait(false))
                    await Task.Run(() => loader.Add(page), cancellationToken).ConfigureAwait(false);
                await Task.Run(() => loader.Complete(revision, epoch, FilesIn(root)), cancellationToken).ConfigureAwait(false);
            }

            return new BuiltSnapshot(root, await Task.Run(
                () => SnapshotManifest.Of(id, FilesIn(root), static () => 0, cancellationToken), cancellationToken).ConfigureAwait(false));
        }
        catch
        {
            Directory.Delete(root, recursive: true);
            throw;
        }
    }

    private static string FilesIn(string root) => Path.Combine(root, "files");
}
