using System.Buffers.Binary;

namespace Regatta.RaftLog.Log;

/// <summary>
/// A Raft group's persistent metadata: term, vote, last compacted entry, and the id of the table's current database on disk. It is one
/// record, so it changes atomically.
/// </summary>
/// <remarks>
/// Stored under index 0 as <c>[checksum u64 LE][format u8 = 2][term i64 LE][snapshot index i64 LE][snapshot term i64 LE][state u128
/// LE][vote i64 LE]</c>, followed by <see cref="Members"/>.
/// </remarks>
/// <param name="Term">Raft's currentTerm.</param>
/// <param name="Vote">The id of the node that this node voted for in the current term (Raft's votedFor), or 0 if it has not voted.</param>
/// <param name="SnapshotIndex">The index of the last compacted entry, or 0 if nothing was compacted.</param>
/// <param name="SnapshotTerm">The term of the last compacted entry, needed for Raft's consistency check of the entry after it.</param>
internal readonly record struct HardState(long Term, long Vote, long SnapshotIndex, long SnapshotTerm)
{
    private const byte Format = 2;
    private const int FormatAt = sizeof(ulong);
    private const int TermAt = FormatAt + 1;
    private const int SnapshotIndexAt = TermAt + sizeof(long);
    private const int SnapshotTermAt = SnapshotIndexAt + sizeof(long);
    private const int StateAt = SnapshotTermAt + sizeof(long);
    private const int VoteAt = StateAt + 16;
    private const int Length = VoteAt + sizeof(long);

    /// <summary>
    /// The id of the database directory that the table currently uses. See <see cref="Storage.DataDirectory.TableStates"/>.
    /// </summary>
    public UInt128 State { get; init; }

    /// <summary>
    /// The encoded <see cref="GroupMembers"/> as of the snapshot index. Null if the members are the site's original nodes.
    /// </summary>
    public byte[]? Members { get; init; }

    public byte[] Encode(long group)
    {
        byte[] record = new byte[Length + (Members?.Length ?? 0)];
        record[FormatAt] = Format;
        BinaryPrimitives.WriteInt64LittleEndian(record.AsSpan(TermAt), Term);
        BinaryPrimitives.WriteInt64LittleEndian(record.AsSpan(SnapshotIndexAt), SnapshotIndex);
        BinaryPrimitives.WriteInt64LittleEndian(record.AsSpan(SnapshotTermAt), SnapshotTerm);
        BinaryPrimitives.WriteUInt128LittleEndian(record.AsSpan(StateAt), State);
        BinaryPrimitives.WriteInt64LittleEndian(record.AsSpan(VoteAt), Vote);
        Members?.CopyTo(record, Length);
        LogRecord.Seal(record, group, LogKey.HardState);
        return record;
    }

    /// <summary>Decodes a hard state record. Returns null on success, otherwise a description of the damage.</summary>
    public static string? Decode(ReadOnlySpan<byte> record, long group, out HardState state)
    {
        state = default;
        if (record.Length <= FormatAt
            || BinaryPrimitives.ReadUInt64LittleEndian(record) != LogRecord.Checksum(record, group, LogKey.HardState))
            return "its checksum does not match";
        if (record[FormatAt] != Format)
            return $"its format {record[FormatAt]} is not known to this version";
        if (record.Length < Length)
            return "its length is wrong";
        state = new HardState(
            BinaryPrimitives.ReadInt64LittleEndian(record[TermAt..]),
            BinaryPrimitives.ReadInt64LittleEndian(record[VoteAt..]),
            BinaryPrimitives.ReadInt64LittleEndian(record[SnapshotIndexAt..]),
            BinaryPrimitives.ReadInt64LittleEndian(record[SnapshotTermAt..]))
        {
            State = BinaryPrimitives.ReadUInt128LittleEndian(record[StateAt..]),
            Members = record.Length > Length ? record[Length..].ToArray() : null,
        };
        return null;
    }
}
