using System.Buffers.Binary;
using System.IO.Hashing;
using Regatta.Core;

namespace Regatta.Storage.Formats;

/// <summary>
/// Encodes and decodes <c>AppliedState</c>, which records how far a table has applied its Raft log. The record is stored in the meta column
/// family with every write, and also in the table's <c>FLUSHED</c> file.
/// </summary>
/// <remarks>
/// <code>
/// 0   u8    storage version
/// 1   i64   Raft index       (integers are little-endian)
/// 9   i64   Raft term
/// 17  i64   table revision
/// 25  16 B  Incarnation.History (big-endian); the incarnation changes if the table is recreated
/// 41  i64   Incarnation.Number
/// 49  u128  running hash of all the table's changes
/// 65  i64   epoch number
/// 73  16 B  id of the epoch's leader site (big-endian)
/// 89  16 B  id of the site that started the epoch (big-endian)
/// 105 i64   compacted revision
/// 113 i64   revision of the latest history break
/// 121 i64   last revision before that break
/// 129 i64   revision of the previous history break
/// 137 u8    1 if the table keeps earlier versions of its keys
/// 138 u8    StagedRevisionScheme.RingSlot: 1 to 31 for a ring, otherwise 0
/// 139 i64   revision at which staged releases were turned on
/// 147 i64   revision at which a ring was copied from its staged table
/// 155 u8    1 if the table is about to be deleted or replaced
/// 156 i64   last revision of the omitted history; absent if 0, and so before version 13
///     u64   checksum of the preceding bytes
/// </code>
/// </remarks>
internal static class AppliedStateCodec
{
    internal const int MaxEncodedBytes = MinEncodedBytes + sizeof(long);
    private const int MinEncodedBytes = OmittedHistoryOffset + sizeof(ulong);
    private const int HasHistoryOffset = 137;
    private const int OmittedHistoryOffset = 156;

    /// <param name="hasHistory">Whether the table keeps earlier versions of its keys (see <see cref="HistoryRecord"/>).</param>
    internal static ReadOnlySpan<byte> Encode(Span<byte> target, in AppliedState state, bool hasHistory = false)
    {
        target[0] = (byte)state.FormatVersion;
        BinaryPrimitives.WriteInt64LittleEndian(target[1..], state.Index);
        BinaryPrimitives.WriteInt64LittleEndian(target[9..], state.Term);
        BinaryPrimitives.WriteInt64LittleEndian(target[17..], state.Revision);
        _ = state.Incarnation.History.TryWriteBytes(target[25..], bigEndian: true, out _);
        BinaryPrimitives.WriteInt64LittleEndian(target[41..], state.Incarnation.Number);
        BinaryPrimitives.WriteUInt128LittleEndian(target[49..], state.Chain.Value);
        BinaryPrimitives.WriteInt64LittleEndian(target[65..], state.Epoch.Number);
        _ = state.Epoch.Site.TryWriteBytes(target[73..], bigEndian: true, out _);
        _ = state.Epoch.PromotedBy.TryWriteBytes(target[89..], bigEndian: true, out _);
        BinaryPrimitives.WriteInt64LittleEndian(target[105..], state.Compacted);
        BinaryPrimitives.WriteInt64LittleEndian(target[113..], state.Break.Revision);
        BinaryPrimitives.WriteInt64LittleEndian(target[121..], state.Break.RevisionBeforeBreak);
        BinaryPrimitives.WriteInt64LittleEndian(target[129..], state.Break.EarlierBreakRevision);
        target[HasHistoryOffset] = hasHistory ? (byte)1 : (byte)0;
        target[138] = (byte)state.Staging.RingSlot;
        BinaryPrimitives.WriteInt64LittleEndian(target[139..], state.Staging.StagedSinceRevision);
        BinaryPrimitives.WriteInt64LittleEndian(target[147..], state.Staging.RingForkRevision);
        target[155] = state.IsPendingDeleteOrReplace ? (byte)1 : (byte)0;
        BinaryPrimitives.WriteInt64LittleEndian(target[OmittedHistoryOffset..], state.HistoryOmittedThrough);
        Span<byte> record = target[..(state.HistoryOmittedThrough > 0 ? MaxEncodedBytes : MinEncodedBytes)];
        BinaryPrimitives.WriteUInt64LittleEndian(record[^sizeof(ulong)..], XxHash3.HashToUInt64(record[..^sizeof(ulong)]));
        return record;
    }

    internal static bool HasHistory(ReadOnlySpan<byte> record) => record.Length >= MinEncodedBytes && record[HasHistoryOffset] == 1;

    /// <summary>Returns false if the record's length, storage version or checksum is wrong.</summary>
    internal static bool TryDecode(ReadOnlySpan<byte> record, out AppliedState state)
    {
        state = default;
        if (record.Length is not (MinEncodedBytes or MaxEncodedBytes) || !StorageVersion.IsReadable(record[0])
            || BinaryPrimitives.ReadUInt64LittleEndian(record[^sizeof(ulong)..]) != XxHash3.HashToUInt64(record[..^sizeof(ulong)]))
            return false;
        state = new AppliedState(
            ReadInt64(record, 1), ReadInt64(record, 9), ReadInt64(record, 17), new Incarnation(ReadGuid(record, 25), ReadInt64(record, 41)),
            new ChainHash(BinaryPrimitives.ReadUInt128LittleEndian(record[49..])))
        {
            Epoch = new SiteEpoch(ReadInt64(record, 65), ReadGuid(record, 73), ReadGuid(record, 89)),
            Compacted = ReadInt64(record, 105),
            Break = new HistoryBreak(ReadInt64(record, 113), ReadInt64(record, 121), ReadInt64(record, 129)),
            Staging = new StagedRevisionScheme(record[138], ReadInt64(record, 139), ReadInt64(record, 147)),
            IsPendingDeleteOrReplace = record[155] == 1,
            HistoryOmittedThrough = record.Length == MaxEncodedBytes ? ReadInt64(record, OmittedHistoryOffset) : 0,
            FormatVersion = record[0],
        };
        return true;
    }

    private static long ReadInt64(ReadOnlySpan<byte> record, int offset) => BinaryPrimitives.ReadInt64LittleEndian(record[offset..]);

    private static Guid ReadGuid(ReadOnlySpan<byte> record, int offset) => new(record.Slice(offset, 16), bigEndian: true);
}
