namespace Regatta.Server;

/// <summary>
/// Generates and recognizes the history id of a site that follows Go Regatta. A history id identifies the leader site's data set; Go
/// Regatta has none, so the node that founds the follower site generates one.
/// </summary>
/// <remarks>
/// The id is a UUID of version 8, while leader sites generate version 4, so it shows which kind of leader site leads in epoch 0. It is
/// written once, with the node's identity, and is part of every table's identity. It stays when the site is promoted.
/// </remarks>
internal static class GoHistory
{
    private const int Version = 8;

    private const int VersionByte = 6;

    public static Guid Make()
    {
        byte[] id = Guid.NewGuid().ToByteArray(bigEndian: true);
        id[VersionByte] = (byte)((Version << 4) | (id[VersionByte] & 0xF));
        return new Guid(id, bigEndian: true);
    }

    /// <summary>Whether that history began at a follower site of Go Regatta.</summary>
    public static bool Is(Guid history) => history.Version == Version;
}
