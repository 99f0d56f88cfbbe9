using static Regatta.Storage.Rocks.LibRocksDb;

namespace Regatta.Storage.Rocks;

// This part of the class owns the list of column families, to which the values family is added on demand. The caller of each member must
// keep the database open.
internal sealed partial class TableDatabase
{
    // A flush names the families. If one was added and written meanwhile, the flush would store the other half of that write.
    private readonly Lock _familiesLock = new();
    private volatile nint[] _families;

    internal bool HasValuesFamily => _families.Length > (int)Family.Values;

    /// <inheritdoc cref="StorageEnvironment.MinSeparateValueBytes"/>
    internal int? MinSeparateValueBytes => _environment.MinSeparateValueBytes;

    /// <summary>Whether RocksDB never changes the file, so that copies of a table can share it.</summary>
    internal static bool IsDataFile(string path) => Path.GetExtension(path) is ".sst" or BlobFiles.Extension;

    /// <summary>Durably creates the values family, unless it exists. Only the table's writer may call this.</summary>
    internal void EnsureValuesFamily()
    {
        if (HasValuesFamily) return;

        using TableDatabaseOptions options =
            _environment.WithResources(shared => new TableDatabaseOptions(shared, _environment.Options, create: false, _maxOpenFiles));
        lock (_familiesLock)
        {
            nint family = rocksdb_create_column_family(
                handle, options.FamilyOptions[(int)Family.Values], TableDatabaseOptions.FamilyNames[(int)Family.Values], out nint error);
            if (error != 0) Throw(error);
            _families = [.. _families, family];
        }
    }

    /// <summary>Adds up a property of all families.</summary>
    internal long SumProperty(string name) => Enumerable.Range(0, _families.Length).Sum(family => GetProperty((Family)family, name));

    /// <summary>Oldest first.</summary>
    internal List<LiveFile> ListBlobFiles() => HasValuesFamily ? BlobFiles.List(handle, Directory) : [];

    /// <summary>Compacts the addresses of all values, which deletes the blob files without a live value. Blocks.</summary>
    /// <param name="blobShare">The share of the blob files, from the oldest, whose live values move to new files. From 0 to 1.</param>
    /// <exception cref="StorageCorruptionException">A file with addresses is damaged. Nothing was changed.</exception>
    internal void CompactValues(double blobShare)
    {
        // A compaction that reads a damaged block would stop the node, whereas a read only reports it.
        using (FamilyIterator addresses = new(this, Family.Values, 0, default, default, bounded: false))
        {
            while (addresses.MoveNext()) ThrowIfClosing();
        }

        Rewrite(FamilyHandle(Family.Values), default, default, blobShare, Closing);
    }
}
