namespace Regatta.Protocol.Compression;

/// <summary>
/// The type of a chunk in the snappy framing format, stored in its first byte. The decoder refuses types that are not listed here.
/// </summary>
internal enum SnappyChunkType : byte
{
    Compressed = 0x00,
    Uncompressed = 0x01,
    Padding = 0xfe,
    StreamIdentifier = 0xff,
}
