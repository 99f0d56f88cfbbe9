using System.Collections.Immutable;

namespace Regatta.Core.Codecs;

/// <summary>Encodes the fields of a <see cref="CheckpointLeasesCommand"/>. <see cref="CommandEncoding"/> has the layout.</summary>
internal static class LeaseCheckpointEncoding
{
    public static void Write(ByteWriter writer, CheckpointLeasesCommand command)
    {
        writer.WriteVarint(checked((ulong)command.RequiredTerm));
        writer.WriteSigned(command.Clock.Scope);
        writer.WriteVarint(checked((ulong)command.Clock.Milliseconds));
        writer.WriteVarint((uint)command.Deadlines.Length);
        foreach ((long id, long grantIndex, long deadline) in command.Deadlines)
        {
            writer.WriteSigned(id);
            writer.WriteVarint(checked((ulong)grantIndex));
            writer.WriteVarint(checked((ulong)deadline));
        }
    }

    public static long SizeOf(CheckpointLeasesCommand command) =>
        EncodedSize.Varint((ulong)command.RequiredTerm) + EncodedSize.SignedVarint(command.Clock.Scope)
        + EncodedSize.Varint((ulong)command.Clock.Milliseconds) + EncodedSize.Varint((uint)command.Deadlines.Length)
        + command.Deadlines.Sum(SizeOf);

    public static CheckpointLeasesCommand Read(ref ByteReader reader)
    {
        long term = reader.ReadNonNegative();
        LeaseClock clock = new(reader.ReadSigned(), reader.ReadNonNegative());
        var deadlines = ImmutableArray.CreateBuilder<LeaseDeadline>(reader.ReadCount(minItemBytes: 3));
        while (deadlines.Count < deadlines.Capacity)
            deadlines.Add(new LeaseDeadline(reader.ReadSigned(), reader.ReadNonNegative(), reader.ReadNonNegative()));
        return new CheckpointLeasesCommand(term, clock, deadlines.MoveToImmutable());
    }

    private static long SizeOf(LeaseDeadline lease) =>
        EncodedSize.SignedVarint(lease.Id) + EncodedSize.Varint((ulong)lease.GrantIndex) + EncodedSize.Varint((ulong)lease.DeadlineMs);
}
