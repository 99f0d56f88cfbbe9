using System.Numerics;

namespace Regatta.Core.Codecs;

internal static class EncodedSize
{
    public static int Varint(ulong value) => (BitOperations.Log2(value | 1) / 7) + 1;

    public static int SignedVarint(long value) => Varint(ZigZag(value));

    public static int Bytes(ReadOnlyMemory<byte> value) => Varint((uint)value.Length) + value.Length;

    public static ulong ZigZag(long value) => (ulong)((value << 1) ^ (value >> 63));

    public static long UnZigZag(ulong value) => (long)(value >> 1) ^ -(long)(value & 1);
}
