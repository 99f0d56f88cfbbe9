namespace Regatta.Tables.Disks;

/// <summary>How scarce a node's free disk space is. Determines which writes the node accepts.</summary>
public enum DiskLevel : byte
{
    /// <summary>All writes are accepted.</summary>
    Normal = 0,

    /// <summary>
    /// Below the low-water mark. What is left is the reserve: for deletes, flushes and compactions, and for entries
    /// that a majority with more space commits.
    /// </summary>
    Low = 1,

    /// <summary>The reserve is nearly used up: even deletes are refused.</summary>
    Full = 2,
}

/// <summary>The free disk space of one node of the site.</summary>
/// <param name="FreeBytes">On the file system of the data directory.</param>
public readonly record struct NodeDisk(long NodeId, DiskLevel Level, long FreeBytes);
