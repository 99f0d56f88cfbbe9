using Microsoft.Win32.SafeHandles;
using Regatta.Core;
using Regatta.Storage.Rocks;
using Regatta.Storage.Stores;

namespace Regatta.Tables.Snapshots;

/// <summary>
/// The files of a table that this node has built from keys and values, to be staged as <see cref="OfferedFiles"/>. Disposing deletes them.
/// Thread-safe.
/// </summary>
public sealed class BuiltSnapshot : IDisposable
{
    private readonly string _root;

    private BuiltSnapshot(string root, SnapshotManifest manifest) => (_root, Manifest) = (root, manifest);

    public SnapshotManifest Manifest { get; }

    /// <param name="file">Index in the manifest, from 0.</param>
    public async Task<ReadOnlyMemory<byte>> ReadAsync(int file, long offset, int count, CancellationToken cancellationToken)
    {
        using SafeFileHandle handle = File.OpenHandle(Path.Combine(FilesIn(_root), Manifest.Files[file].Name));
        byte[] bytes = new byte[count];
        return bytes.AsMemory(0, await RandomAccess.ReadAsync(handle, bytes, offset, cancellationToken).ConfigureAwait(false));
    }

    public void Dispose() => Directory.Delete(_root, recursive: true);

    /// <param name="scratch">A directory that is emptied at every start.</param>
    internal static BuiltSnapshot Of(
        string scratch, Incarnation incarnation, long revision, IEnumerable<KeyRecord> records, StorageEnvironment environment,
        CancellationToken cancellationToken)
    {
        Guid id = Guid.NewGuid();
        string root = Directory.CreateDirectory(Path.Combine(scratch, $"build{id:N}")).FullName;
        try
        {
            string table = Path.Combine(root, "table");
            // The changes up to the revision are not known, so the chain begins here.
            ChainHash chain = ChainHash.Next(ChainHash.Seed(incarnation), revision, id.ToByteArray());
            TableStore.Create(table, new AppliedState(0, 0, revision, incarnation, chain), records, environment);
            using (TableStore store = TableStore.Open(table, incarnation, environment))
                store.Checkpoint(FilesIn(root));
            return new BuiltSnapshot(root, SnapshotManifest.Of(id, FilesIn(root), static () => 0, cancellationToken));
        }
        catch
        {
            Directory.Delete(root, recursive: true);
            throw;
        }
    }

    private static string FilesIn(string root) => Path.Combine(root, "files");
}
