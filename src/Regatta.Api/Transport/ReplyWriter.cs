using System.Buffers;
using Google.Protobuf;
using Regatta.Protocol;

namespace Regatta.Api.Transport;

/// <summary>Serializes a gRPC reply, with its <see cref="IHasEncodedFields.EncodedFields"/>, into as few blocks as it can fill.</summary>
internal readonly ref struct ReplyWriter(IMessage reply)
{
    private readonly int _messageBytes = reply.CalculateSize();
    private readonly ReadOnlySpan<byte> _encodedFields = reply is IHasEncodedFields encoded ? encoded.EncodedFields.Span : [];

    public int Length => _messageBytes + _encodedFields.Length;

    public void WriteTo(IBufferWriter<byte> output)
    {
        reply.WriteTo(InLargeBlocks(output, _messageBytes));
        if (!_encodedFields.IsEmpty)
            InLargeBlocks(output, _encodedFields.Length).Write(_encodedFields);
    }

    private static IBufferWriter<byte> InLargeBlocks(IBufferWriter<byte> output, int bytes) =>
        BufferBlocks.LargestFilledBy(bytes) == 0 ? output : new KnownLengthWriter(output, bytes);

    /// <summary>For a caller that fills each block before it asks for the next.</summary>
    private sealed class KnownLengthWriter(IBufferWriter<byte> output, int length) : IBufferWriter<byte>
    {
        private int _remainingBytes = length;

        public void Advance(int count)
        {
            _remainingBytes -= count;
            output.Advance(count);
        }

        public Memory<byte> GetMemory(int sizeHint = 0) => output.GetMemory(Enlarge(sizeHint));

        public Span<byte> GetSpan(int sizeHint = 0) => output.GetSpan(Enlarge(sizeHint));

        private int Enlarge(int sizeHint) => Math.Max(sizeHint, BufferBlocks.LargestFilledBy(_remainingBytes));
    }
}
