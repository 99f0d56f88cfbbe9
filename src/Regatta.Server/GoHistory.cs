namespace Regatta.Server;

/// <summary>
/// Creates and recognizes the history id (the id of the leader site's data set) of a site that follows a Go Regatta leader site. Go Regatta
/// has no such id, so the node that founds the follower site generates one. It is a UUID of version 8, while leader sites generate version
/// 4, so the id shows which kind of leader site is followed. It is written once, with the node's identity, and is part of every table's
/// identity.
/// </summary>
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

    /// <summary>Whether a site with that history follows a Go Regatta leader site.</summary>
    public static bool Is(Guid history) => history.Version == Version;
}
