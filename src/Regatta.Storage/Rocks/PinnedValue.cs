using static Regatta.Storage.Rocks.LibRocksDb;

namespace Regatta.Storage.Rocks;

/// <summary>
/// The result of a RocksDB point lookup, read in place from RocksDB's memory instead of being copied. Valid until disposed; the database
/// must stay open meanwhile.
/// </summary>
internal readonly unsafe ref struct PinnedValue
{
    private readonly nint _slice;

    internal PinnedValue(nint slice)
    {
        _slice = slice;
        if (slice == 0) return;
        nint start = rocksdb_pinnableslice_value(slice, out nuint length);
        Bytes = new ReadOnlySpan<byte>((void*)start, checked((int)length));
    }

    /// <summary>RocksDB's pinnable slice, or 0 if nothing was found.</summary>
    internal nint Handle => _slice;

    internal bool Found => _slice != 0;

    internal ReadOnlySpan<byte> Bytes { get; }

    public void Dispose()
    {
        if (_slice != 0) rocksdb_pinnableslice_destroy(_slice);
    }
}
