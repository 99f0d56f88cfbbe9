namespace Regatta.Tables.Snapshots;

/// <summary>Why a site fetches a snapshot from another site. That decides which snapshots it accepts.</summary>
public enum SnapshotPurpose
{
    /// <summary>The table needs a newer state. The snapshot has the history, if that fits on the disk.</summary>
    CatchUp,

    /// <summary>The disk is short of space. Without its history, the other site's table must be at most half of this node's copy.</summary>
    FreeSpace,

    /// <summary>
    /// The site has nothing of the table yet, and leaves out the history. The other site throws a
    /// <see cref="SnapshotDeclinedException"/> unless the history is at least twice the content.
    /// </summary>
    Content,

    /// <summary>The table has left out its history. The snapshot must have the table's state, and reach further back.</summary>
    History,
}
