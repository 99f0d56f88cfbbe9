namespace Regatta.Server.Access;

/// <summary>The rights that an access rule grants. The numbers are stored on disk and never change.</summary>
/// <remarks>A node ignores rights that it does not know, so a new right needs no new record format.</remarks>
[Flags]
internal enum AccessRights
{
    None = 0,

    /// <summary>Read and watch keys.</summary>
    Read = 1,

    Write = 2,

    /// <summary>Create and delete tables, and change access rules. Implies every other right except Follow, Forward and Promote.</summary>
    Admin = 4,

    /// <summary>
    /// Lets a site replicate the catalogue and the tables that it is allowed to have. Every call on the replication port requires this
    /// right.
    /// </summary>
    Follow = 8,

    /// <summary>
    /// Lets a site make calls on behalf of any client, and report on behalf of other sites. Acting for an administrator also requires
    /// Promote.
    /// </summary>
    Forward = 16,

    /// <summary>Lets a site become the leader site, and tell other sites which site is the leader.</summary>
    Promote = 32,

    /// <summary>Start, approve, promote, pause, resume, abort and roll back the releases of a staged table.</summary>
    Release = 64,

    /// <summary>Write keys of a staged table to all rings at once, bypassing the gradual release.</summary>
    Hotfix = 128,

    /// <summary>Report that an application cannot use a release. Such a report can abort the release.</summary>
    Reject = 256,

    /// <summary>The rights that apply only to staged tables.</summary>
    OfReleases = Release | Hotfix | Reject,

    OfSites = Follow | Forward | Promote,
}
