namespace Regatta.Testing.Simulation.Groups;

/// <summary>The free space on all disks of a site. The simulator counts no bytes.</summary>
public enum DiskSpace
{
    Enough,

    Full,

    /// <summary>Full, but each table counts as having shrunk upstream, so its snapshot fits.</summary>
    FitsSnapshots,
}
