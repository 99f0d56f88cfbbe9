namespace Regatta.Server.Features.GoRegatta;

/// <summary>Go Regatta has no history id, so the node that founds its follower site generates one.</summary>
/// <remarks>
/// These ids are version 8 UUIDs, while Regatta leader sites generate version 4. The version therefore shows whether the original leader
/// site ran Go Regatta. The id is stored with the node's identity and is part of every table's identity. It never changes, even after a
/// promotion.
/// </remarks>
internal static class GoRegattaHistoryId
{
    private const int UuidVersion = 8;

    private const int VersionByteIndex = 6;

    public static Guid NewId()
    {
        byte[] id = Guid.NewGuid().ToByteArray(bigEndian: true);
        id[VersionByteIndex] = (byte)((UuidVersion << 4) | (id[VersionByteIndex] & 0xF));
        return new Guid(id, bigEndian: true);
    }

    public static bool IsGoId(Guid historyId) => historyId.Version == UuidVersion;
}
