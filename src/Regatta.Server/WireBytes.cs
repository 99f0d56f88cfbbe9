using System.Buffers.Binary;
using Google.Protobuf;
using Regatta.Core;

namespace Regatta.Server;

/// <summary>A hash is encoded as 16 big-endian bytes, which matches its printed form.</summary>
internal static class WireBytes
{
    /// <summary>Wraps the memory without copying it.</summary>
    public static ByteString Wrap(ReadOnlyMemory<byte> bytes) => bytes.IsEmpty ? ByteString.Empty : UnsafeByteOperations.UnsafeWrap(bytes);

    /// <summary>An unknown (null) hash becomes an empty field.</summary>
    public static ByteString EncodeHash(ChainHash? chain) => chain is { } hash ? EncodeHash(hash.Value) : ByteString.Empty;

    public static ByteString EncodeHash(UInt128 value)
    {
        byte[] bytes = new byte[ChainHash.SizeInBytes];
        BinaryPrimitives.WriteUInt128BigEndian(bytes, value);
        return UnsafeByteOperations.UnsafeWrap(bytes);
    }

    /// <exception cref="IOException">The field is not exactly 16 bytes long.</exception>
    public static UInt128 DecodeHash(ByteString bytes)
    {
        if (bytes.Length != ChainHash.SizeInBytes)
            throw new IOException("a node's answer holds a malformed hash");
        return BinaryPrimitives.ReadUInt128BigEndian(bytes.Span);
    }

    public static ChainHash? DecodeChainHash(ByteString bytes) => bytes.IsEmpty ? null : new ChainHash(DecodeHash(bytes));
}
