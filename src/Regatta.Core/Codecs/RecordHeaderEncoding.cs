namespace Regatta.Core.Codecs;

/// <summary>
/// Encodes and decodes a key's metadata in the changelog and in command results. The encoder writes only the version and lease, whereas the
/// decoder reads a whole <c>RecordHeader</c>.
/// </summary>
/// <remarks>
/// The layout is <c>[version]</c> without a lease, and <c>[0] [lease] [version]</c> with one. The leading 0 is unambiguous, because no
/// record has version 0.
/// </remarks>
internal static class RecordHeaderEncoding
{
    public static void WriteVersion(ByteWriter writer, in RecordHeader header)
    {
        if (header.Lease != 0 || header.Version == 0)
        {
            writer.Varint(0);
            writer.Signed(header.Lease);
        }

        writer.Varint(checked((ulong)header.Version));
    }

    public static RecordHeader Read(ref ByteReader reader)
    {
        RecordHeader header = new(reader.Natural(), reader.Natural(), reader.Natural());
        return header.Version > 0 ? header : header with { Lease = reader.Signed(), Version = reader.Natural() };
    }
}
