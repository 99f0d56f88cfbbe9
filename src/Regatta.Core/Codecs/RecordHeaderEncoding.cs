namespace Regatta.Core.Codecs;

/// <summary>
/// The version in a record's encoding, with the lease if there is one: <c>[version]</c>, or <c>[0] [lease] [version]</c>, because no record
/// has the version 0. Older versions know only the first.
/// </summary>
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
