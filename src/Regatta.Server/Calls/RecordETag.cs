using System.Buffers.Binary;
using System.IO.Hashing;
using Regatta.Core;

namespace Regatta.Server.Calls;

/// <summary>
/// Computes tags that, like HTTP ETags, identify the state of keys. A tag is the same at every site. A revision alone is not enough,
/// because a table that was rebuilt or restored from another table's backup can have a different value at the same revision.
/// </summary>
internal static class RecordETag
{
    public static string Compute(long modRevision, ReadOnlySpan<byte> value) => $"{modRevision}-{XxHash3.HashToUInt64(value):x16}";

    public static string Compute(KeyRecord record) => Compute(record.Header.ModRevision, record.Value.Span);

    /// <summary>Returns a tag that changes when a key in the page is written, added or deleted, but not when other keys change.</summary>
    public static string Compute(RangePage page)
    {
        XxHash3 hash = new(seed: page.More ? 1 : 0);
        Span<byte> header = stackalloc byte[16];
        foreach (KeyRecord record in page.Records)
        {
            BinaryPrimitives.WriteInt64LittleEndian(header, record.Header.ModRevision);
            BinaryPrimitives.WriteInt32LittleEndian(header[8..], record.Key.Length);
            BinaryPrimitives.WriteInt32LittleEndian(header[12..], record.Value.Length);
            hash.Append(header);
            hash.Append(record.Key.Span);
            hash.Append(record.Value.Span);
        }

        return $"{hash.GetCurrentHashAsUInt64():x16}";
    }
}
