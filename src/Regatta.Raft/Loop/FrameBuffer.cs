using System.Buffers;

namespace Regatta.Raft.Loop;

/// <summary>Each frame is a slice of a larger array, and can be sent without being copied. Not thread-safe.</summary>
internal sealed class FrameBuffer : IBufferWriter<byte>
{
    // Small enough to stay off the large object heap, which only a full garbage collection frees.
    private const int BlockBytes = 64 << 10;

    private Memory<byte> _remainingBlock;

    public int WrittenCount { get; private set; }

    /// <summary>Finishes the current frame and returns its bytes, which this buffer never overwrites.</summary>
    public Memory<byte> TakeFrame()
    {
        Memory<byte> frame = _remainingBlock[..WrittenCount];
        (_remainingBlock, WrittenCount) = (_remainingBlock.Length > BlockBytes ? default : _remainingBlock[WrittenCount..], 0);
        return frame;
    }

    public void Advance(int count) => WrittenCount += count;

    public Span<byte> GetSpan(int sizeHint = 0) => GetMemory(sizeHint).Span;

    public Memory<byte> GetMemory(int sizeHint = 0)
    {
        int requiredBytes = WrittenCount + Math.Max(1, sizeHint);
        if (requiredBytes > _remainingBlock.Length)
        {
            byte[] block = GC.AllocateUninitializedArray<byte>(Math.Max(BlockBytes, requiredBytes + WrittenCount));
            _remainingBlock[..WrittenCount].CopyTo(block);
            _remainingBlock = block;
        }

        return _remainingBlock[WrittenCount..];
    }
}
