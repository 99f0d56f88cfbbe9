namespace Regatta.Tables.Disks;

public enum DiskLevel : byte
{
    /// <summary>All writes are accepted.</summary>
    Normal = 0,

    /// <summary>
    /// Free space is below the low-water mark. The node still stores all writes while a majority of the site's nodes has enough space.
    /// Without such a majority, the remaining space is reserved for deletes, flushes and compactions.
    /// </summary>
    Low = 1,

    /// <summary>Free space is below a quarter of the low-water mark. No keys can be written or deleted, except in the catalogue.</summary>
    Full = 2,
}

/// <param name="FreeBytes">The free bytes on the file system that holds the node's data directory.</param>
public readonly record struct NodeDiskStatus(long NodeId, DiskLevel Level, long FreeBytes);
