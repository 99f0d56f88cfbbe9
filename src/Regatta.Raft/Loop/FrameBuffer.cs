using System.Buffers;

namespace Regatta.Raft.Loop;

/// <summary>
/// A small frame is a slice of a larger array, and a large one has a pooled buffer. Both can be sent without being copied. Not thread-safe.
/// </summary>
internal sealed class FrameBuffer : IBufferWriter<byte>
{
    private const int BlockBytes = 64 << 10;

    /// <summary>The pool keeps what it gets, so it gets no buffer that is rarely needed.</summary>
    private const int MaxPooledBytes = 4 << 20;

    private Memory<byte> _remainingBlock;
    private IMemoryOwner<byte>? _pooledBlock;

    public int WrittenCount { get; private set; }

    /// <summary>Finishes the current frame and returns its bytes, which this buffer never overwrites.</summary>
    /// <param name="owner">If not null, disposing it gives the bytes back to the pool.</param>
    public Memory<byte> TakeFrame(out IDisposable? owner)
    {
        Memory<byte> frame = _remainingBlock[..WrittenCount];
        (_remainingBlock, WrittenCount) = (_remainingBlock.Length > BlockBytes ? default : _remainingBlock[WrittenCount..], 0);
        (owner, _pooledBlock) = (_pooledBlock, null);
        return frame;
    }

    public void Advance(int count) => WrittenCount += count;

    public Span<byte> GetSpan(int sizeHint = 0) => GetMemory(sizeHint).Span;

    public Memory<byte> GetMemory(int sizeHint = 0)
    {
        int requiredBytes = WrittenCount + Math.Max(1, sizeHint);
        if (requiredBytes > _remainingBlock.Length)
            Grow(Math.Max(BlockBytes, requiredBytes + WrittenCount));
        return _remainingBlock[WrittenCount..];
    }

    private void Grow(int bytes)
    {
        IMemoryOwner<byte>? pooled = bytes is > BlockBytes and <= MaxPooledBytes ? MemoryPool<byte>.Shared.Rent(bytes) : null;
        Memory<byte> block = pooled?.Memory ?? GC.AllocateUninitializedArray<byte>(bytes);
        _remainingBlock[..WrittenCount].CopyTo(block);
        _pooledBlock?.Dispose();
        (_remainingBlock, _pooledBlock) = (block, pooled);
    }
}
