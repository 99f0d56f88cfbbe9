namespace Regatta.Storage.DataDirectory;

// The directory's part in noticing a disk that has gone back to an older state. See docs/design/failover.md#a-disk-that-went-back.
public sealed partial class NodeDirectory
{
    /// <summary>The file that says how far the disks of the site's other nodes have come. It might not exist.</summary>
    public string PeerPositionsPath => Path.Combine(Root, "peers");

    /// <summary>Whether the directory counts as a copy because a peer remembers a later state of it.</summary>
    public bool IsRolledBack => DirectoryCopyDetector.IsRolledBack(Root);

    /// <summary>Durably makes the directory count as a copy, although its files have kept their identity.</summary>
    public void MarkAsRolledBack()
    {
        (IsCopy, IsOriginal) = (true, false);
        DirectoryCopyDetector.MarkAsRolledBack(Root);
    }
}
