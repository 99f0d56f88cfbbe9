namespace Regatta.Tables.Snapshots;

/// <remarks>Layout: <c>[format u8 = 1][id, 16 bytes]</c>; the reply is <c>[format u8 = 1]</c>.</remarks>
internal readonly record struct SnapshotCloseRequest(Guid SnapshotId)
{
    private const byte Format = 1;

    public static byte[] Reply => [Format];

    public byte[] Encode() => [Format, .. SnapshotId.ToByteArray(bigEndian: true)];

    /// <exception cref="InvalidDataException">The message is malformed.</exception>
    public static SnapshotCloseRequest Decode(ReadOnlySpan<byte> message)
    {
        SnapshotMessageReader reader = new(message, "A request to close a snapshot", Format);
        SnapshotCloseRequest request = new(reader.ReadGuid());
        reader.ExpectEnd();
        return request;
    }

    /// <summary>The reply carries no data.</summary>
    /// <exception cref="InvalidDataException">The message is malformed.</exception>
    public static void DecodeReply(ReadOnlySpan<byte> message) =>
        new SnapshotMessageReader(message, "The reply to a request to close a snapshot", Format).ExpectEnd();
}
