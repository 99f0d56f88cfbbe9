using System.Buffers.Binary;
using System.IO.Hashing;

namespace Regatta.Core;

/// <summary>
/// Running hash over all changes of a table up to a revision (128 bit, not cryptographic), used to detect diverged replicas. Equal hashes
/// at the same revision mean equal histories, on any nodes of any sites.
/// </summary>
public readonly record struct ChainHash(UInt128 Value)
{
    /// <summary>Length of <see cref="WriteTo"/>'s output.</summary>
    public const int SizeInBytes = 16;

    public static ChainHash Seed(Incarnation incarnation)
    {
        Span<byte> seed = stackalloc byte[16 + sizeof(long)];
        incarnation.History.TryWriteBytes(seed, bigEndian: true, out _);
        BinaryPrimitives.WriteInt64LittleEndian(seed[16..], incarnation.Number);
        return new ChainHash(XxHash128.HashToUInt128(seed));
    }

    public static ChainHash Next(ChainHash previous, long revision, ReadOnlySpan<byte> operations)
    {
        Span<byte> header = stackalloc byte[SizeInBytes + sizeof(long)];
        previous.WriteTo(header);
        BinaryPrimitives.WriteInt64LittleEndian(header[SizeInBytes..], revision);
        var hash = new XxHash128();
        hash.Append(header);
        hash.Append(operations);
        return new ChainHash(hash.GetCurrentHashAsUInt128());
    }

    /// <summary>Writes the hash in little-endian order.</summary>
    public void WriteTo(Span<byte> destination) => BinaryPrimitives.WriteUInt128LittleEndian(destination, Value);

    public static ChainHash ReadFrom(ReadOnlySpan<byte> source) => new(BinaryPrimitives.ReadUInt128LittleEndian(source));

    public override string ToString() => Value.ToString("x32");
}
