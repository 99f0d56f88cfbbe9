using System.Collections.Immutable;

namespace Regatta.Core.Codecs;

/// <summary>
/// Encodes and decodes a <see cref="ReleaseCommand"/> for Raft entries and the changelog. The caller encodes the command's puts and deletes
/// separately.
/// </summary>
/// <remarks>
/// The command's properties are written in this order: <c>Before</c>, <c>Revision</c>, <c>Staging</c> (<c>Slot</c>, <c>Since</c>,
/// <c>Fork</c>), <c>Retracts</c> (one byte, 0 or 1), <c>Epoch</c>, <c>Incarnation</c> and <c>Records</c> (a count, then each id and value).
/// </remarks>
internal static class ReleaseEncoding
{
    private const byte Retracts = 1;

    public static void Write(ByteWriter writer, ReleaseCommand command)
    {
        foreach (long number in Numbers(command))
            writer.Varint(checked((ulong)number));
        writer.Byte(command.Retracts ? Retracts : (byte)0);
        CommandEncoding.Write(writer, new EpochCommand(command.Epoch, command.Incarnation));
        writer.Varint((uint)command.Records.Length);
        foreach (HiddenRecord record in command.Records)
        {
            writer.Varint(checked((ulong)record.Id));
            writer.Bytes(record.Value.Span);
        }
    }

    public static long SizeOf(ReleaseCommand command) => Numbers(command).Sum(static number => Sizes.Varint((ulong)number)) + 1
        + CommandEncoding.SizeOf(command.Epoch) + CommandEncoding.SizeOf(command.Incarnation) + Sizes.Varint((uint)command.Records.Length)
        + command.Records.Sum(static record => Sizes.Varint((ulong)record.Id) + Sizes.Bytes(record.Value));

    public static ReleaseCommand Read(ref ByteReader reader)
    {
        (long before, long revision, long slot) = (reader.Natural(), reader.Natural(), reader.Natural());
        if (slot >= Staging.Stride / 2)
            throw reader.Corrupt($"slot {slot} is out of range");
        Staging staging = new((int)slot, reader.Natural(), reader.Natural());
        bool retracts = reader.Flags(Retracts) != 0;
        SiteEpoch epoch = CommandEncoding.ReadEpoch(ref reader);
        Incarnation incarnation = CommandEncoding.ReadIncarnation(ref reader);
        var records = ImmutableArray.CreateBuilder<HiddenRecord>(reader.Count(smallest: 2));
        while (records.Count < records.Capacity)
            records.Add(new HiddenRecord(reader.Natural(), reader.Bytes()));
        return new(incarnation, before, revision, staging) { Retracts = retracts, Epoch = epoch, Records = records.MoveToImmutable() };
    }

    private static long[] Numbers(ReleaseCommand command) =>
        [command.Before, command.Revision, command.Staging.Slot, command.Staging.Since, command.Staging.Fork];
}
