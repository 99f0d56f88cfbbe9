using System.Buffers.Binary;
using System.Numerics;

namespace Regatta.Protocol.Compression;

/// <summary>
/// The masked CRC-32C of the snappy framing format. Masking rotates the CRC and adds a constant, because a plain CRC is weak on data that
/// contains its own CRC.
/// </summary>
internal static class MaskedCrc32C
{
    public static uint Compute(ReadOnlySpan<byte> data)
    {
        uint crc = uint.MaxValue;
        while (data.Length >= sizeof(ulong))
        {
            crc = BitOperations.Crc32C(crc, BinaryPrimitives.ReadUInt64LittleEndian(data));
            data = data[sizeof(ulong)..];
        }

        foreach (byte b in data)
        {
            crc = BitOperations.Crc32C(crc, b);
        }

        return BitOperations.RotateRight(~crc, 15) + 0xa282ead8;
    }
}
