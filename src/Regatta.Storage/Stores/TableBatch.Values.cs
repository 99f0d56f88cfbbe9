using Regatta.Core;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;
using static Regatta.Storage.Rocks.LibRocksDb;

namespace Regatta.Storage.Stores;

// This part of the class writes and releases separate values. See SeparateValueRecord.
internal sealed unsafe partial class TableBatch
{
    public int? MinSeparateValueBytes { get; private set; }

    /// <summary>The storage version that a build needs to read the batch.</summary>
    internal int FormatVersion => _hasPieces || database.HasValuesFamily ? StorageVersion.SeparateValues : StorageVersion.Oldest;

    /// <summary>Whether the batch has work for the <see cref="ValueCollector"/>.</summary>
    internal bool ReleasesValues { get; private set; }

    public void ReleaseValue(ReadOnlySpan<byte> key, in RecordHeader replaced, long lastUse)
    {
        ThrowIfDisposed();
        byte[] valueKey = SeparateValueRecord.ValueKey(key, replaced.ModRevision);
        if (lastUse == 0)
        {
            // This cannot wait, because the same revision can write the key again.
            DeleteRaw(Family.Values, valueKey);
            return;
        }

        byte[] releaseKey = SeparateValueRecord.ReleaseKey(lastUse, valueKey);
        Span<byte> record = stackalloc byte[HistoryRecord.NumberPairBytes];
        HistoryRecord.EncodeNumbers(record, releaseKey, replaced.SeparateValueBytes, 0);
        PutRaw(Family.Meta, releaseKey, record);
        ReleasesValues = true;
    }

    internal void PutSeparateValue(ReadOnlySpan<byte> key, in RecordHeader header, ReadOnlySpan<byte> value)
    {
        database.EnsureValuesFamily();
        byte[] valueKey = SeparateValueRecord.ValueKey(key, header.ModRevision);
        Span<byte> prefix = stackalloc byte[ValueRecord.HeaderBytes(header)];
        ValueRecord.EncodeHeader(prefix, key, header with { SeparateValueBytes = 0 }, value);

        // RocksDB joins the two parts, which saves a copy of the value.
        fixed (byte* keyStart = valueKey, prefixStart = prefix, valueStart = value)
        {
            byte** keys = stackalloc byte*[] { keyStart };
            nuint keyLength = (nuint)valueKey.Length;
            byte** parts = stackalloc byte*[] { prefixStart, valueStart };
            nuint* partLengths = stackalloc nuint[] { (nuint)prefix.Length, (nuint)value.Length };
            rocksdb_writebatch_putv_cf(Handle, database.FamilyHandle(Family.Values), 1, keys, &keyLength, 2, parts, partLengths);
        }
    }
}
