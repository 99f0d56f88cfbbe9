using System.Numerics;

namespace Regatta.Core.Codecs;

/// <summary>Computes the encoded sizes of varints and length-prefixed byte strings; also does zigzag encoding.</summary>
internal static class EncodedSize
{
    public static int Varint(ulong value) => (BitOperations.Log2(value | 1) / 7) + 1;

    public static int Signed(long value) => Varint(ZigZag(value));

    public static int Bytes(ReadOnlyMemory<byte> value) => Varint((uint)value.Length) + value.Length;

    /// <summary>Zigzag-encodes a signed number, so that negative numbers near zero also make short varints.</summary>
    public static ulong ZigZag(long value) => (ulong)((value << 1) ^ (value >> 63));

    public static long UnZigZag(ulong value) => (long)(value >> 1) ^ -(long)(value & 1);
}
