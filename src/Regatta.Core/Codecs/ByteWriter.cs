using System.Buffers;
using System.Buffers.Binary;

namespace Regatta.Core.Codecs;

/// <summary>A growing, reusable buffer into which the encoders write bytes, varints and byte strings. Not thread-safe.</summary>
/// <param name="isPooled">Whether large buffers are rented from the shared pool. If so, <see cref="Detach"/> must not be called.</param>
internal sealed class ByteWriter(int initialCapacity, bool isPooled = false)
{
    /// <summary>
    /// <c>Reset</c> gives up a buffer that has grown beyond this size. Every table has its own buffers, so large ones would add up.
    /// </summary>
    private const int MaxRetainedCapacity = 64 << 10;

    /// <summary>The pool keeps what it gets, so it gets no buffer that is rarely needed.</summary>
    private const int MaxPooledCapacity = 2 << 20;

    private byte[] _buffer = new byte[initialCapacity];

    public int Length { get; private set; }

    public ReadOnlySpan<byte> Written => _buffer.AsSpan(0, Length);

    public void Reset()
    {
        Length = 0;
        if (_buffer.Length > MaxRetainedCapacity)
            ReplaceBuffer(new byte[initialCapacity]);
    }

    /// <summary>Returns the written bytes without copying them. The writer must not be used afterwards.</summary>
    public ReadOnlyMemory<byte> Detach() => _buffer.AsMemory(0, Length);

    /// <summary>Reserves <paramref name="count"/> bytes. The caller fills them before it calls any other member.</summary>
    public Span<byte> Reserve(int count)
    {
        if (count > _buffer.Length - Length)
            Grow(count);
        Span<byte> target = _buffer.AsSpan(Length, count);
        Length += count;
        return target;
    }

    /// <summary>Returns a writable span over bytes that were already written, so that the caller can fill in a placeholder.</summary>
    public Span<byte> SliceWritten(int start, int count) => _buffer.AsSpan(0, Length).Slice(start, count);

    public void WriteByte(byte value) => Reserve(1)[0] = value;

    public void WriteUInt32(uint value) => BinaryPrimitives.WriteUInt32LittleEndian(Reserve(sizeof(uint)), value);

    /// <summary>Writes a varint: seven bits per byte, least significant first.</summary>
    public void WriteVarint(ulong value)
    {
        Span<byte> target = Reserve(EncodedSize.Varint(value));
        for (int i = 0; i < target.Length - 1; i++, value >>= 7)
            target[i] = (byte)(value | 0x80);
        target[^1] = (byte)value;
    }

    public void WriteSigned(long value) => WriteVarint(EncodedSize.ZigZag(value));

    public void WriteBytes(ReadOnlySpan<byte> value)
    {
        WriteVarint((uint)value.Length);
        value.CopyTo(Reserve(value.Length));
    }

    private void Grow(int count)
    {
        long requiredBytes = (long)Length + count;
        if (requiredBytes > Array.MaxLength)
            throw new InvalidOperationException($"A record of {requiredBytes} bytes is larger than memory can hold in one piece.");
        int capacity = (int)Math.Min(Array.MaxLength, Math.Max(requiredBytes, 2L * _buffer.Length));
        byte[] grown = IsPooled(capacity) ? ArrayPool<byte>.Shared.Rent(capacity) : new byte[capacity];
        Written.CopyTo(grown);
        ReplaceBuffer(grown);
    }

    private void ReplaceBuffer(byte[] next)
    {
        if (IsPooled(_buffer.Length))
            ArrayPool<byte>.Shared.Return(_buffer);
        _buffer = next;
    }

    private bool IsPooled(int capacity) => isPooled && capacity is > MaxRetainedCapacity and <= MaxPooledCapacity;
}
