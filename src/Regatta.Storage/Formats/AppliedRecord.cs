using System.Buffers.Binary;
using System.IO.Hashing;
using Regatta.Core;

namespace Regatta.Storage.Formats;

/// <summary>
/// Binary format of a table's <c>AppliedState</c>: its last applied Raft entry and revision, its incarnation (which distinguishes it from a
/// re-created table of the same name) and its chain hash (a running hash of all its changes). Stored in the meta column family with every
/// write, and in the table's <c>FLUSHED</c> file.
/// </summary>
/// <remarks>
/// <code>
/// 0   u8    format, 1
/// 1   i64   Raft index       (integers are little-endian)
/// 9   i64   Raft term
/// 17  i64   table revision
/// 25  16 B  incarnation: history id (big-endian, as it is printed)
/// 41  i64   incarnation: number
/// 49  u128  chain hash
/// 65  u64   checksum of the bytes before it
/// </code>
/// Format 2 adds the site epoch (the period in which one site is the leader site) before the checksum:
/// <code>
/// 65  i64   Epoch.Number
/// 73  16 B  Epoch.Site (big-endian)
/// 89  16 B  Epoch.By (big-endian)
/// </code>
/// Format 3, for a table that keeps earlier versions of its keys, also adds the compacted revision: 105 i64.
/// Format 4, for a table with a history break, also adds: 113 i64 revision, 121 i64 previous, 129 i64 earlier, 137 u8 whether it keeps
/// earlier versions of its keys.
/// Format 5, for a staged table or a ring, also adds: 138 u8 slot, 139 i64 since, 147 i64 fork.
/// The format number versions the whole table: a layout change in any column family needs a new number here.
/// </remarks>
internal static class AppliedRecord
{
    internal const int MaxBytes = StagingCheckOffset + sizeof(ulong);
    private const byte Format = 1;
    private const byte EpochFormat = 2;
    private const byte CompactedFormat = 3;
    private const byte BreakFormat = 4;
    private const byte StagingFormat = 5;
    private const int CheckOffset = 65;
    private const int EpochCheckOffset = CheckOffset + sizeof(long) + 16 + 16;
    private const int CompactedCheckOffset = EpochCheckOffset + sizeof(long);
    private const int HasHistoryOffset = CompactedCheckOffset + (3 * sizeof(long));
    private const int BreakCheckOffset = HasHistoryOffset + 1;
    private const int StagingCheckOffset = BreakCheckOffset + 1 + (2 * sizeof(long));

    /// <param name="target"><see cref="MaxBytes"/> long.</param>
    /// <returns>The record, a part of <paramref name="target"/>.</returns>
    /// <param name="hasHistory">The table has a <see cref="HistoryRecord"/> for each change.</param>
    internal static ReadOnlySpan<byte> Encode(Span<byte> target, in AppliedState state, bool hasHistory = false)
    {
        target[0] = state.Staging.IsStaged ? StagingFormat
            : state.Break != default ? BreakFormat
            : state.Compacted != 0 || hasHistory ? CompactedFormat
            : state.Epoch == default ? Format : EpochFormat;
        BinaryPrimitives.WriteInt64LittleEndian(target[1..], state.Index);
        BinaryPrimitives.WriteInt64LittleEndian(target[9..], state.Term);
        BinaryPrimitives.WriteInt64LittleEndian(target[17..], state.Revision);
        _ = state.Incarnation.History.TryWriteBytes(target[25..], bigEndian: true, out _);
        BinaryPrimitives.WriteInt64LittleEndian(target[41..], state.Incarnation.Number);
        BinaryPrimitives.WriteUInt128LittleEndian(target[49..], state.Chain.Value);
        if (target[0] == Format) return Seal(target, CheckOffset);
        BinaryPrimitives.WriteInt64LittleEndian(target[65..], state.Epoch.Number);
        _ = state.Epoch.Site.TryWriteBytes(target[73..], bigEndian: true, out _);
        _ = state.Epoch.By.TryWriteBytes(target[89..], bigEndian: true, out _);
        if (target[0] == EpochFormat) return Seal(target, EpochCheckOffset);
        BinaryPrimitives.WriteInt64LittleEndian(target[EpochCheckOffset..], state.Compacted);
        if (target[0] == CompactedFormat) return Seal(target, CompactedCheckOffset);
        BinaryPrimitives.WriteInt64LittleEndian(target[113..], state.Break.Revision);
        BinaryPrimitives.WriteInt64LittleEndian(target[121..], state.Break.Previous);
        BinaryPrimitives.WriteInt64LittleEndian(target[129..], state.Break.Earlier);
        target[HasHistoryOffset] = hasHistory ? (byte)1 : (byte)0;
        if (target[0] == BreakFormat) return Seal(target, BreakCheckOffset);
        target[138] = (byte)state.Staging.Slot;
        BinaryPrimitives.WriteInt64LittleEndian(target[139..], state.Staging.Since);
        BinaryPrimitives.WriteInt64LittleEndian(target[147..], state.Staging.Fork);
        return Seal(target, StagingCheckOffset);
    }

    internal static bool HasHistory(ReadOnlySpan<byte> record) =>
        record is [CompactedFormat, ..] || (record.Length > BreakCheckOffset && record[HasHistoryOffset] == 1);

    /// <summary>False: the bytes are not a valid record.</summary>
    internal static bool TryDecode(ReadOnlySpan<byte> record, out AppliedState state)
    {
        state = default;
        int check = record switch
        {
            [Format, ..] => CheckOffset,
            [EpochFormat, ..] => EpochCheckOffset,
            [CompactedFormat, ..] => CompactedCheckOffset,
            [BreakFormat, ..] => BreakCheckOffset,
            _ => StagingCheckOffset,
        };
        if (record.Length != check + sizeof(ulong) || record[0] is 0 or > StagingFormat) return false;
        if (BinaryPrimitives.ReadUInt64LittleEndian(record[check..]) != XxHash3.HashToUInt64(record[..check])) return false;
        state = new AppliedState(
            BinaryPrimitives.ReadInt64LittleEndian(record[1..]),
            BinaryPrimitives.ReadInt64LittleEndian(record[9..]),
            BinaryPrimitives.ReadInt64LittleEndian(record[17..]),
            new Incarnation(new Guid(record.Slice(25, 16), bigEndian: true), BinaryPrimitives.ReadInt64LittleEndian(record[41..])),
            new ChainHash(BinaryPrimitives.ReadUInt128LittleEndian(record[49..])));
        if (check >= EpochCheckOffset)
            state = state with
            {
                Epoch = new SiteEpoch(BinaryPrimitives.ReadInt64LittleEndian(record[65..]), new Guid(record.Slice(73, 16), bigEndian: true),
                    new Guid(record.Slice(89, 16), bigEndian: true)),
            };
        if (check >= CompactedCheckOffset)
            state = state with { Compacted = BinaryPrimitives.ReadInt64LittleEndian(record[EpochCheckOffset..]) };
        if (check >= BreakCheckOffset)
            state = state with
            {
                Break = new HistoryBreak(BinaryPrimitives.ReadInt64LittleEndian(record[113..]),
                    BinaryPrimitives.ReadInt64LittleEndian(record[121..]), BinaryPrimitives.ReadInt64LittleEndian(record[129..])),
            };
        if (check == StagingCheckOffset)
            state = state with
            {
                Staging = new Staging(record[138], BinaryPrimitives.ReadInt64LittleEndian(record[139..]),
                    BinaryPrimitives.ReadInt64LittleEndian(record[147..])),
            };
        return true;
    }

    private static ReadOnlySpan<byte> Seal(Span<byte> target, int check)
    {
        BinaryPrimitives.WriteUInt64LittleEndian(target[check..], XxHash3.HashToUInt64(target[..check]));
        return target[..(check + sizeof(ulong))];
    }
}
