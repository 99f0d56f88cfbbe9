using System.Buffers;
using System.Runtime.InteropServices;
using Grpc.Core;

namespace Regatta.Protocol.Parsing;

/// <summary>
/// Parses an untrusted protobuf message within a memory budget. Its length is no bound: unknown fields and empty elements take a hundred
/// times as much once they are parsed. See docs/design/limits.md#parsing.
/// </summary>
/// <remarks>
/// The parser gets its input in chunks. Whenever it opens the next one, the budget is charged what this thread has allocated since the
/// start. So a message exceeds its budget by at most the cost of one chunk, one value or one resized list.
/// </remarks>
internal static class MemoryLimitedParser
{
    private const int ChunkBytes = 8 << 10;

    public static T Parse<T>(Func<DeserializationContext, T> parse, DeserializationContext message, IParseMemoryBudget budget)
    {
        if (message.PayloadLength > ChunkBytes)
            return ParseInChunks(parse, message.PayloadAsReadOnlySequence(), new AllocationMeter(budget));
        long baselineBytes = GC.GetAllocatedBytesForCurrentThread();
        T parsed = parse(message);
        budget.SetChargedBytes(GC.GetAllocatedBytesForCurrentThread() - baselineBytes);
        return parsed;
    }

    private static T ParseInChunks<T>(Func<DeserializationContext, T> parse, ReadOnlySequence<byte> bytes, AllocationMeter meter)
    {
        SequenceSegment? first = null, last = null;
        foreach (ReadOnlyMemory<byte> part in bytes)
        {
            for (int offset = 0; offset < part.Length; offset += ChunkBytes)
            {
                last = new SequenceSegment(new MeteredChunk(part.Slice(offset, Math.Min(ChunkBytes, part.Length - offset)), meter), last);
                first ??= last;
            }
        }

        meter.BaselineBytes = GC.GetAllocatedBytesForCurrentThread();
        T parsed = parse(new BytesDeserializationContext(new ReadOnlySequence<byte>(first!, 0, last!, last!.Memory.Length)));
        meter.ChargeAllocatedBytes();
        return parsed;
    }

    private sealed class AllocationMeter(IParseMemoryBudget budget)
    {
        public long BaselineBytes { get; set; }

        public void ChargeAllocatedBytes() => budget.SetChargedBytes(GC.GetAllocatedBytesForCurrentThread() - BaselineBytes);
    }

    private sealed class SequenceSegment : ReadOnlySequenceSegment<byte>
    {
        public SequenceSegment(MeteredChunk chunk, SequenceSegment? previous)
        {
            Memory = chunk.Memory;
            if (previous is not null)
                (previous.Next, RunningIndex) = (this, previous.RunningIndex + previous.Memory.Length);
        }
    }

    private sealed class MeteredChunk(ReadOnlyMemory<byte> bytes, AllocationMeter meter) : MemoryManager<byte>
    {
        public override Memory<byte> Memory => CreateMemory(bytes.Length);

        public override Span<byte> GetSpan()
        {
            meter.ChargeAllocatedBytes();
            return MemoryMarshal.AsMemory(bytes).Span;
        }

        public override MemoryHandle Pin(int elementIndex = 0) => bytes[elementIndex..].Pin();

        public override void Unpin()
        {
        }

        protected override void Dispose(bool disposing)
        {
        }
    }
}
