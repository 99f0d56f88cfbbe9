namespace Regatta.Server.Access;

/// <summary>The rights that an access rule grants. The numbers are stored on disk and never change.</summary>
[Flags]
internal enum AccessRights
{
    None = 0,

    /// <summary>Read and watch keys.</summary>
    Read = 1,

    /// <summary>Put and delete keys.</summary>
    Write = 2,

    /// <summary>Create and delete tables, and change rules; includes read and write.</summary>
    Admin = 4,

    /// <summary>For a site: copy all tables and the catalogue. Every call at the replication port needs it.</summary>
    Follow = 8,

    /// <summary>For a site: make calls in the name of any client.</summary>
    Forward = 16,

    /// <summary>For a site: become the leader site, and tell others which site leads.</summary>
    Promote = 32,

    /// <summary>The rights of sites. <see cref="Admin"/> does not include them.</summary>
    OfSites = Follow | Forward | Promote,
}
