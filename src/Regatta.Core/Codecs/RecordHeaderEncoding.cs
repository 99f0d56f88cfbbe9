namespace Regatta.Core.Codecs;

/// <summary>
/// Encodes and decodes a key's metadata in the changelog and in command results. To encode it, write the create and mod revisions yourself,
/// then call <c>WriteVersionAndLease</c> for the version and lease. <c>Read</c> decodes all four fields.
/// </summary>
/// <remarks>
/// <c>WriteVersionAndLease</c> writes <c>[version]</c> for a key without a lease, and <c>[0] [lease] [version]</c> for a key with one. The
/// leading 0 is unambiguous, because versions start at 1.
/// </remarks>
internal static class RecordHeaderEncoding
{
    public static void WriteVersionAndLease(ByteWriter writer, in RecordHeader header)
    {
        if (header.LeaseId != 0 || header.Version == 0)
        {
            writer.WriteVarint(0);
            writer.WriteSigned(header.LeaseId);
        }

        writer.WriteVarint(checked((ulong)header.Version));
    }

    public static RecordHeader Read(ref ByteReader reader)
    {
        RecordHeader header = new(reader.ReadNonNegative(), reader.ReadNonNegative(), reader.ReadNonNegative());
        return header.Version > 0 ? header : header with { LeaseId = reader.ReadSigned(), Version = reader.ReadNonNegative() };
    }
}
