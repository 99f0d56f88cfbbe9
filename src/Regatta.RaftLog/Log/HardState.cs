using System.Buffers.Binary;

namespace Regatta.RaftLog.Log;

/// <summary>One record, so that all its fields change atomically.</summary>
/// <remarks>
/// Stored under index 0 as <c>[checksum u64 LE][format u8 = 2][term i64 LE][snapshot index i64 LE][snapshot term i64 LE][state u128
/// LE][vote i64 LE]</c>, followed by <see cref="Members"/>.
/// </remarks>
/// <param name="Vote">The node id, or 0 if this node has not voted in the current term.</param>
/// <param name="SnapshotIndex">The index of the last compacted entry, or 0 if nothing was compacted.</param>
/// <param name="SnapshotTerm">The term of the last compacted entry, needed for Raft's consistency check of the entry after it.</param>
internal readonly record struct HardState(long Term, long Vote, long SnapshotIndex, long SnapshotTerm)
{
    private const byte Format = 2;
    private const int FormatOffset = sizeof(ulong);
    private const int TermOffset = FormatOffset + 1;
    private const int SnapshotIndexOffset = TermOffset + sizeof(long);
    private const int SnapshotTermOffset = SnapshotIndexOffset + sizeof(long);
    private const int TableCopyIdOffset = SnapshotTermOffset + sizeof(long);
    private const int VoteOffset = TableCopyIdOffset + 16;
    private const int FixedBytes = VoteOffset + sizeof(long);

    /// <summary>
    /// The id of the database directory that the table currently uses. See <see cref="Storage.DataDirectory.TableCopyStore"/>.
    /// </summary>
    public UInt128 TableCopyId { get; init; }

    /// <summary>
    /// The encoded <see cref="GroupMembers"/> as of the snapshot index. Null if the members are the site's original nodes.
    /// </summary>
    public byte[]? Members { get; init; }

    public byte[] Encode(long group)
    {
        byte[] record = new byte[FixedBytes + (Members?.Length ?? 0)];
        record[FormatOffset] = Format;
        BinaryPrimitives.WriteInt64LittleEndian(record.AsSpan(TermOffset), Term);
        BinaryPrimitives.WriteInt64LittleEndian(record.AsSpan(SnapshotIndexOffset), SnapshotIndex);
        BinaryPrimitives.WriteInt64LittleEndian(record.AsSpan(SnapshotTermOffset), SnapshotTerm);
        BinaryPrimitives.WriteUInt128LittleEndian(record.AsSpan(TableCopyIdOffset), TableCopyId);
        BinaryPrimitives.WriteInt64LittleEndian(record.AsSpan(VoteOffset), Vote);
        Members?.CopyTo(record, FixedBytes);
        LogRecord.WriteChecksum(record, group, LogKey.HardStateIndex);
        return record;
    }

    /// <summary>Returns null on success, otherwise a description of the damage.</summary>
    public static string? Decode(ReadOnlySpan<byte> record, long group, out HardState state)
    {
        state = default;
        if (record.Length <= FormatOffset
            || BinaryPrimitives.ReadUInt64LittleEndian(record) != LogRecord.ComputeChecksum(record, group, LogKey.HardStateIndex))
            return "its checksum does not match";
        if (record[FormatOffset] != Format)
            return $"its format {record[FormatOffset]} is not known to this version";
        if (record.Length < FixedBytes)
            return "its length is wrong";
        state = new HardState(
            BinaryPrimitives.ReadInt64LittleEndian(record[TermOffset..]),
            BinaryPrimitives.ReadInt64LittleEndian(record[VoteOffset..]),
            BinaryPrimitives.ReadInt64LittleEndian(record[SnapshotIndexOffset..]),
            BinaryPrimitives.ReadInt64LittleEndian(record[SnapshotTermOffset..]))
        {
            TableCopyId = BinaryPrimitives.ReadUInt128LittleEndian(record[TableCopyIdOffset..]),
            Members = record.Length > FixedBytes ? record[FixedBytes..].ToArray() : null,
        };
        return null;
    }
}
