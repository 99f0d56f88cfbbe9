using static Regatta.Storage.Rocks.LibRocksDb;

namespace Regatta.Storage.Rocks;

/// <summary>
/// Writes ascending keys to SST files, and ingests each file into the data family of a new database. The files do not overlap, so they go
/// to the bottom level and need no compaction. The caller must keep the database open. Not thread-safe.
/// </summary>
internal sealed unsafe class SstWriter : IDisposable
{
    private const ulong MaxFileBytes = 64 << 20;

    /// <summary>A file's index and filter stay in memory until it is complete. This bounds them if the records compress well.</summary>
    private const long MaxUncompressedBytes = 256 << 20;

    private readonly TableDatabase _database;
    private readonly string _path;
    private readonly nint _writer;
    private long _uncompressedBytes;

    internal SstWriter(TableDatabase database, StorageEnvironment environment)
    {
        _database = database;
        _path = Path.Combine(database.Directory, "loading");
        using TableDatabaseOptions options =
            environment.WithResources(shared => new TableDatabaseOptions(shared, environment.Options, create: false, maxOpenFiles: -1));
        nint envOptions = rocksdb_envoptions_create();
        // The writer copies the options, and uses the compression of the family's bottom level.
        _writer = rocksdb_sstfilewriter_create(envOptions, options.FamilyOptions[(int)Family.Data]);
        rocksdb_envoptions_destroy(envOptions);
    }

    internal void Put(ReadOnlySpan<byte> key, ReadOnlySpan<byte> record)
    {
        nint error = 0;
        if (_uncompressedBytes == 0) rocksdb_sstfilewriter_open(_writer, _path, out error);
        ThrowIfError(error);
        fixed (byte* keyStart = key, recordStart = record)
            rocksdb_sstfilewriter_put(_writer, keyStart, (nuint)key.Length, recordStart, (nuint)record.Length, out error);
        ThrowIfError(error);
        _uncompressedBytes += key.Length + record.Length;
        rocksdb_sstfilewriter_file_size(_writer, out ulong fileBytes);
        if (fileBytes >= MaxFileBytes || _uncompressedBytes >= MaxUncompressedBytes) Flush();
    }

    /// <summary>Completes and syncs the current file, if there is one, and moves it into the database.</summary>
    internal void Flush()
    {
        if (_uncompressedBytes == 0) return;
        _uncompressedBytes = 0;
        rocksdb_sstfilewriter_finish(_writer, out nint error);
        ThrowIfError(error);
        _database.Ingest(_path);
    }

    public void Dispose() => rocksdb_sstfilewriter_destroy(_writer);

    private void ThrowIfError(nint error)
    {
        if (error != 0) throw RocksError.Of(RocksError.TakeMessage(error), _database.Directory);
    }
}
