using System.Runtime.InteropServices;
using static Regatta.Storage.Rocks.LibRocksDb;

namespace Regatta.Storage.Rocks;

/// <summary>
/// Iterates over a key range of a RocksDB column family. The database must stay open until the iterator is disposed. Not thread-safe.
/// </summary>
/// <remarks>
/// RocksDB keeps pointers to the range's bounds. This class therefore owns that memory and the read options, and frees them only after
/// the native iterator.
/// </remarks>
internal sealed unsafe class FamilyIterator : IDisposable
{
    private readonly TableDatabase _database;
    private readonly nint _readOptions;
    private readonly byte* _lowerBound;
    private readonly byte* _upperBound;
    private readonly bool _isBackward;
    private nint _iterator;
    private bool _isStarted;

    /// <param name="snapshot">The RocksDB snapshot to read, or 0 to read the newest state.</param>
    /// <param name="end">First key after the range, if <paramref name="bounded"/>.</param>
    /// <param name="isBackward">Whether <see cref="MoveNext"/> goes from the last record to the first.</param>
    internal FamilyIterator(
        TableDatabase database, Family family, nint snapshot, ReadOnlySpan<byte> start, ReadOnlySpan<byte> end, bool bounded,
        bool isBackward = false)
    {
        (_database, _isBackward) = (database, isBackward);
        _readOptions = rocksdb_readoptions_create();
        if (snapshot != 0) rocksdb_readoptions_set_snapshot(_readOptions, snapshot);
        // The changelog is read in order and mostly once. Its blocks would only grow the cache of a node that writes.
        if (family is Family.Changelog or Family.Values) rocksdb_readoptions_set_fill_cache(_readOptions, 0);
        // In this family an iterator has only keys, or it would load each value.
        if (family == Family.Values) rocksdb_readoptions_set_allow_unprepared_value(_readOptions, 1);
        if (bounded)
        {
            _upperBound = CopyToNativeMemory(end);
            rocksdb_readoptions_set_iterate_upper_bound(_readOptions, _upperBound, (nuint)end.Length);
        }

        if (isBackward)
        {
            _lowerBound = CopyToNativeMemory(start);
            rocksdb_readoptions_set_iterate_lower_bound(_readOptions, _lowerBound, (nuint)start.Length);
        }

        _iterator = database.NewIterator(family, _readOptions);
        if (isBackward) rocksdb_iter_seek_to_last(_iterator);
        else Seek(start);
    }

    /// <summary>For lookups that see the iterator's snapshot, if it has one, and fill the block cache only if the iterator does.</summary>
    internal nint ReadOptions => _readOptions;

    internal ReadOnlySpan<byte> Key => KeyOf(_iterator);

    internal ReadOnlySpan<byte> Value => ValueOf(_iterator);

    internal static ReadOnlySpan<byte> KeyOf(nint iterator) => new((void*)rocksdb_iter_key(iterator, out nuint length), (int)length);

    internal static ReadOnlySpan<byte> ValueOf(nint iterator) =>
        new((void*)rocksdb_iter_value(iterator, out nuint length), checked((int)length));

    /// <summary>
    /// Advances to the next record, or to the first record on the first call. Returns false at the end, and throws if a file is unreadable.
    /// </summary>
    internal bool MoveNext()
    {
        ObjectDisposedException.ThrowIf(_iterator == 0, this);
        if (_isStarted && rocksdb_iter_valid(_iterator) != 0) Step();
        _isStarted = true;
        if (rocksdb_iter_valid(_iterator) != 0) return true;
        rocksdb_iter_get_error(_iterator, out nint error);
        if (error != 0) _database.ThrowReadError(error);
        return false;
    }

    /// <summary>Seeks, so that the next <c>MoveNext</c> returns the first record at or after the key.</summary>
    internal void Seek(ReadOnlySpan<byte> key)
    {
        _isStarted = false;
        fixed (byte* first = key) rocksdb_iter_seek(_iterator, first, (nuint)key.Length);
    }

    /// <summary>The greatest key in a column family, or null if the family is empty. The caller must keep the database open.</summary>
    internal static byte[]? LastKey(TableDatabase database, Family family)
    {
        using var records = new FamilyIterator(database, family, 0, default, default, bounded: false, isBackward: true);
        return records.MoveNext() ? records.Key.ToArray() : null;
    }

    /// <summary>
    /// Stays on the current record, but adds no more blocks to the block cache. Requires a snapshot, because it opens a new iterator.
    /// </summary>
    internal void StopCaching(Family family)
    {
        rocksdb_readoptions_set_fill_cache(_readOptions, 0);
        nint uncached = _database.NewIterator(family, _readOptions);
        fixed (byte* key = Key) rocksdb_iter_seek(uncached, key, (nuint)Key.Length);
        rocksdb_iter_destroy(_iterator);
        _iterator = uncached;
    }

    public void Dispose()
    {
        if (_iterator == 0) return;
        rocksdb_iter_destroy(_iterator);
        _iterator = 0;
        rocksdb_readoptions_destroy(_readOptions);
        NativeMemory.Free(_lowerBound);
        NativeMemory.Free(_upperBound);
    }

    private static byte* CopyToNativeMemory(ReadOnlySpan<byte> key)
    {
        byte* copy = (byte*)NativeMemory.Alloc((nuint)Math.Max(key.Length, 1));
        key.CopyTo(new Span<byte>(copy, key.Length));
        return copy;
    }

    private void Step()
    {
        if (_isBackward) rocksdb_iter_prev(_iterator);
        else rocksdb_iter_next(_iterator);
    }
}
