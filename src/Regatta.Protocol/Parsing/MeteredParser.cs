using System.Buffers;
using System.Runtime.InteropServices;
using Grpc.Core;

namespace Regatta.Protocol.Parsing;

/// <summary>
/// Parses an untrusted protobuf message within a memory budget. Its length is no bound: unknown fields and empty elements take a hundred
/// times as much once they are parsed. See decision 0082.
/// </summary>
/// <remarks>
/// The parser gets its input in chunks. Whenever it opens the next one, the budget is charged what this thread has allocated since the
/// start. So a message exceeds its budget by at most the cost of one chunk, one value or one resized list.
/// </remarks>
internal static class MeteredParser
{
    private const int ChunkBytes = 8 << 10;

    public static T Parse<T>(Func<DeserializationContext, T> parse, DeserializationContext message, IParseBudget budget)
    {
        if (message.PayloadLength > ChunkBytes)
            return ParseInChunks(parse, message.PayloadAsReadOnlySequence(), new Meter(budget));
        long start = GC.GetAllocatedBytesForCurrentThread();
        T parsed = parse(message);
        budget.Charge(GC.GetAllocatedBytesForCurrentThread() - start);
        return parsed;
    }

    private static T ParseInChunks<T>(Func<DeserializationContext, T> parse, ReadOnlySequence<byte> bytes, Meter meter)
    {
        Segment? first = null, last = null;
        foreach (ReadOnlyMemory<byte> part in bytes)
        {
            for (int at = 0; at < part.Length; at += ChunkBytes)
            {
                last = new Segment(new Chunk(part.Slice(at, Math.Min(ChunkBytes, part.Length - at)), meter), last);
                first ??= last;
            }
        }

        meter.Start = GC.GetAllocatedBytesForCurrentThread();
        T parsed = parse(new ReceivedMessage(new ReadOnlySequence<byte>(first!, 0, last!, last!.Memory.Length)));
        meter.Charge();
        return parsed;
    }

    private sealed class Meter(IParseBudget budget)
    {
        public long Start { get; set; }

        public void Charge() => budget.Charge(GC.GetAllocatedBytesForCurrentThread() - Start);
    }

    private sealed class Segment : ReadOnlySequenceSegment<byte>
    {
        public Segment(Chunk chunk, Segment? previous)
        {
            Memory = chunk.Memory;
            if (previous is not null)
                (previous.Next, RunningIndex) = (this, previous.RunningIndex + previous.Memory.Length);
        }
    }

    private sealed class Chunk(ReadOnlyMemory<byte> bytes, Meter meter) : MemoryManager<byte>
    {
        public override Memory<byte> Memory => CreateMemory(bytes.Length);

        public override Span<byte> GetSpan()
        {
            meter.Charge();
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
