using System.Collections.Immutable;

namespace Regatta.Core.Codecs;

/// <summary>
/// Encodes and decodes a <see cref="ReleaseCommand"/> for Raft entries and the changelog. The caller encodes the command's puts and deletes
/// separately.
/// </summary>
/// <remarks>
/// The command's properties are written in this order: <c>BaseRevision</c>, <c>Revision</c>, <c>Staging</c> (<c>RingSlot</c>,
/// <c>StagedSinceRevision</c>, <c>RingForkRevision</c>), <c>RevertsAbortedRelease</c> (one byte, 0 or 1), <c>NewEpoch</c>,
/// <c>Incarnation</c> and <c>HiddenRecords</c> (a count, then each id and value).
/// </remarks>
internal static class ReleaseEncoding
{
    private const byte RevertsAbortedReleaseFlag = 1;

    public static void Write(ByteWriter writer, ReleaseCommand command)
    {
        foreach (long number in GetVarintFields(command))
            writer.WriteVarint(checked((ulong)number));
        writer.WriteByte(command.RevertsAbortedRelease ? RevertsAbortedReleaseFlag : (byte)0);
        CommandEncoding.Write(writer, new EpochCommand(command.NewEpoch, command.Incarnation));
        writer.WriteVarint((uint)command.HiddenRecords.Length);
        foreach (HiddenRecord record in command.HiddenRecords)
        {
            writer.WriteVarint(checked((ulong)record.Id));
            writer.WriteBytes(record.Value.Span);
        }
    }

    public static long SizeOf(ReleaseCommand command) =>
        GetVarintFields(command).Sum(static number => EncodedSize.Varint((ulong)number)) + 1
        + CommandEncoding.SizeOf(command.NewEpoch) + CommandEncoding.SizeOf(command.Incarnation)
        + EncodedSize.Varint((uint)command.HiddenRecords.Length)
        + command.HiddenRecords.Sum(static record => EncodedSize.Varint((ulong)record.Id) + EncodedSize.Bytes(record.Value));

    public static ReleaseCommand Read(ref ByteReader reader)
    {
        (long baseRevision, long revision, long slot) = (reader.ReadNonNegative(), reader.ReadNonNegative(), reader.ReadNonNegative());
        if (slot >= StagedRevisionScheme.RevisionStride / 2)
            throw reader.CorruptionError($"slot {slot} is out of range");
        StagedRevisionScheme staging = new((int)slot, reader.ReadNonNegative(), reader.ReadNonNegative());
        bool retracts = reader.ReadFlags(RevertsAbortedReleaseFlag) != 0;
        SiteEpoch epoch = CommandEncoding.ReadEpoch(ref reader);
        Incarnation incarnation = CommandEncoding.ReadIncarnation(ref reader);
        var records = ImmutableArray.CreateBuilder<HiddenRecord>(reader.ReadCount(minItemBytes: 2));
        while (records.Count < records.Capacity)
            records.Add(new HiddenRecord(reader.ReadNonNegative(), reader.ReadBytes()));
        return new(incarnation, baseRevision, revision, staging)
        {
            RevertsAbortedRelease = retracts,
            NewEpoch = epoch,
            HiddenRecords = records.MoveToImmutable(),
        };
    }

    private static long[] GetVarintFields(ReleaseCommand command) =>
        [command.BaseRevision, command.NewRevision, command.Staging.RingSlot, command.Staging.StagedSinceRevision,
            command.Staging.RingForkRevision];
}
