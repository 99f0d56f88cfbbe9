using System.Buffers.Binary;

namespace Regatta.RaftLog.Log;

/// <summary>Builds and parses the RocksDB keys of Raft log records, which sort by group and then by index.</summary>
/// <remarks>
/// Layout: <c>[group i64 BE][index i64 BE]</c>. Index 0 holds the group's <c>HardState</c> (term, vote and snapshot index).
/// </remarks>
internal static class LogKey
{
    public const int SizeBytes = 16;

    public const long HardStateIndex = 0;

    /// <summary>
    /// A reserved id that no Raft group uses. Index 0 stores the number of synced write batches (group commits). See
    /// <see cref="SyncCountFile"/>.
    /// </summary>
    public const long SyncCounterGroup = 0;

    /// <summary>The index of the <see cref="DiskPosition"/>'s record, under <see cref="SyncCounterGroup"/>.</summary>
    public const long DiskRecordIndex = 1;

    public static void Write(Span<byte> key, long group, long index)
    {
        BinaryPrimitives.WriteInt64BigEndian(key, group);
        BinaryPrimitives.WriteInt64BigEndian(key[8..], index);
    }

    public static byte[] Of(long group, long index)
    {
        byte[] key = new byte[SizeBytes];
        Write(key, group, index);
        return key;
    }

    public static long ReadGroup(ReadOnlySpan<byte> key) => BinaryPrimitives.ReadInt64BigEndian(key);

    public static long ReadIndex(ReadOnlySpan<byte> key) => BinaryPrimitives.ReadInt64BigEndian(key[8..]);
}
