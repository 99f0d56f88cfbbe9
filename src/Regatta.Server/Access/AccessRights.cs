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

    /// <summary>Create and delete tables, and change rules; includes the others.</summary>
    Admin = 4,
}
