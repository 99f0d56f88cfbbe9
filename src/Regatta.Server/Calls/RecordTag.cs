using System.Buffers.Binary;
using System.IO.Hashing;
using Regatta.Core;

namespace Regatta.Server.Calls;

/// <summary>
/// Computes tags that, like HTTP ETags, identify the state of keys. A tag is the same at every site. A revision alone is not enough,
/// because a table that was rebuilt or restored from another table's backup can have a different value at the same revision.
/// </summary>
internal static class RecordTag
{
    public static string Of(long modRevision, ReadOnlySpan<byte> value) => $"{modRevision}-{XxHash3.HashToUInt64(value):x16}";

    public static string Of(KeyRecord record) => Of(record.Header.ModRevision, record.Value.Span);

    /// <summary>Returns a tag that changes when a key in the page is written, added or deleted, but not when other keys change.</summary>
    public static string Of(RangePage page)
    {
        XxHash3 hash = new(seed: page.More ? 1 : 0);
        Span<byte> head = stackalloc byte[16];
        foreach (KeyRecord record in page.Records)
        {
            BinaryPrimitives.WriteInt64LittleEndian(head, record.Header.ModRevision);
            BinaryPrimitives.WriteInt32LittleEndian(head[8..], record.Key.Length);
            BinaryPrimitives.WriteInt32LittleEndian(head[12..], record.Value.Length);
            hash.Append(head);
            hash.Append(record.Key.Span);
            hash.Append(record.Value.Span);
        }

        return $"{hash.GetCurrentHashAsUInt64():x16}";
    }
}
