using System.Buffers.Binary;
using System.IO.Hashing;

namespace Regatta.Core;

/// <summary>
/// Hash over a table's content (XXH3, 128 bit, not cryptographic): every key in order with its value, revisions, version and lease. The
/// table's own revision is not included. Pure and thread-safe.
/// </summary>
public readonly record struct TableHash(UInt128 Value)
{
    // The size of the header that is hashed before each record: key length, value length, create revision, mod revision and version. The
    // lengths mark where the key and the value end.
    private const int RecordPrefixBytes = (2 * sizeof(int)) + (3 * sizeof(long));

    /// <summary>Takes time proportional to the table's size.</summary>
    /// <exception cref="OperationCanceledException">Checked before each record.</exception>
    public static TableHash Of(ITableView view, CancellationToken cancellationToken)
    {
        var hash = new XxHash128();
        Span<byte> prefix = stackalloc byte[RecordPrefixBytes];
        using ITableCursor cursor = view.Scan(KeyRange.From(ReadOnlyMemory<byte>.Empty));
        while (cursor.MoveNext())
        {
            cancellationToken.ThrowIfCancellationRequested();
            ReadOnlySpan<byte> key = cursor.Key;
            ReadOnlySpan<byte> value = cursor.Value;
            WritePrefix(prefix, key.Length, value.Length, cursor.Header);
            hash.Append(prefix);
            hash.Append(key);
            hash.Append(value);
            if (cursor.Header.LeaseId != 0)
                hash.Append(BitConverter.GetBytes(cursor.Header.LeaseId));
        }

        return new TableHash(hash.GetCurrentHashAsUInt128());
    }

    public override string ToString() => Value.ToString("x32");

    private static void WritePrefix(Span<byte> prefix, int keyBytes, int valueBytes, in RecordHeader header)
    {
        BinaryPrimitives.WriteInt32LittleEndian(prefix, keyBytes);
        BinaryPrimitives.WriteInt32LittleEndian(prefix[4..], valueBytes);
        BinaryPrimitives.WriteInt64LittleEndian(prefix[8..], header.CreateRevision);
        BinaryPrimitives.WriteInt64LittleEndian(prefix[16..], header.ModRevision);
        BinaryPrimitives.WriteInt64LittleEndian(prefix[24..], header.Version);
    }
}
