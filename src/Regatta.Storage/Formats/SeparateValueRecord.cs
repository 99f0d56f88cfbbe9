using System.Buffers.Binary;

namespace Regatta.Storage.Formats;

/// <summary>Binary format of the keys of separate values, and of the records that say when to delete them.</summary>
/// <remarks>
/// <code>
/// Value, in the values family. Its key follows from the record of its user key, and from the changelog.
///   key    u64 mod revision (big-endian), user key
///   value  a <see cref="ValueRecord"/> of format 1 or 2
/// Release of a value that was overwritten or deleted, in the meta family
///   key    0A, u64 last revision whose changelog records refer to the value (big-endian), the key of the value
///   value  u8 format (1), i64 length of the value, i64 zero, u32 checksum, as in <see cref="HistoryRecord"/>
/// </code>
/// </remarks>
internal static class SeparateValueRecord
{
    private const byte ReleasePrefix = 0x0A;
    private const int ReleasePrefixBytes = 1 + sizeof(long);

    internal static byte[] ValueKey(ReadOnlySpan<byte> userKey, long modRevision)
    {
        byte[] key = new byte[sizeof(long) + userKey.Length];
        BinaryPrimitives.WriteInt64BigEndian(key, modRevision);
        userKey.CopyTo(key.AsSpan(sizeof(long)));
        return key;
    }

    /// <param name="valueKey">Empty for a bound that sorts before all releases of the revision.</param>
    internal static byte[] ReleaseKey(long lastUse, ReadOnlySpan<byte> valueKey)
    {
        byte[] key = new byte[ReleasePrefixBytes + valueKey.Length];
        key[0] = ReleasePrefix;
        BinaryPrimitives.WriteInt64BigEndian(key.AsSpan(1), lastUse);
        valueKey.CopyTo(key.AsSpan(ReleasePrefixBytes));
        return key;
    }

    internal static ReadOnlySpan<byte> ValueKeyOf(ReadOnlySpan<byte> releaseKey) => releaseKey[ReleasePrefixBytes..];
}
