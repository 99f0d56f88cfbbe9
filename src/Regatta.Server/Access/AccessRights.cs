namespace Regatta.Server.Access;

/// <summary>What a rule allows. Numbers are stored in the catalogue and never change.</summary>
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
