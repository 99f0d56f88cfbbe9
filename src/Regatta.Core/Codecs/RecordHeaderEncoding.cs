namespace Regatta.Core.Codecs;

/// <summary>
/// Encodes a key's version and lease, and decodes a key's whole metadata (<c>RecordHeader</c>), for the changelog and command results.
/// </summary>
/// <remarks>
/// Layout: <c>[version]</c>, or with a lease <c>[0] [lease] [version]</c> (no record has version 0).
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
