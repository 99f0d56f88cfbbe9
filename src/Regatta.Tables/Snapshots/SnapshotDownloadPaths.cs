using Regatta.Storage.DataDirectory;

namespace Regatta.Tables.Snapshots;

/// <summary>
/// The directories into which a snapshot is downloaded. A Raft group may download one from its Raft leader, one to replace a damaged copy,
/// and one that originates at another site and is staged (kept on disk for later installation).
/// </summary>
/// <remarks>
/// <code>
/// snapshots/GROUP/             the leader's
/// snapshots/GROUP.repair/      the one for a repair; in upstream/ if it comes from another site
/// snapshots/GROUP.staged/      the one to be staged
///   manifest                   what is being fetched
///   parts/NAME                 a file that is not complete
///   state/NAME                 a file that is complete, checked and synced
/// </code>
/// </remarks>
internal sealed class SnapshotDownloadPaths
{
    private SnapshotDownloadPaths(string root) => Root = root;

    public string Root { get; }

    public string ManifestPath => Path.Combine(Root, "manifest");

    public string PartialFilesDirectory => Path.Combine(Root, "parts");

    public string CompleteFilesDirectory => Path.Combine(Root, "state");

    public static SnapshotDownloadPaths ForCatchUp(NodeDirectory directory, long group) => new(directory.SnapshotPath(group));

    public static SnapshotDownloadPaths ForRepair(NodeDirectory directory, long group) => new(directory.SnapshotPath(group) + ".repair");

    // Kept apart, so that no fetch from a peer resumes it: its log index is that of another site.
    public static SnapshotDownloadPaths ForUpstreamRepair(NodeDirectory directory, long group) =>
        new(Path.Combine(ForRepair(directory, group).Root, "upstream"));

    public static SnapshotDownloadPaths ForStaging(NodeDirectory directory, long group) => new(directory.SnapshotPath(group) + ".staged");

    public static void RemoveAll(NodeDirectory directory, long group)
    {
        ForCatchUp(directory, group).Remove();
        ForRepair(directory, group).Remove();
        ForStaging(directory, group).Remove();
    }

    /// <summary>The deletion is not synced, because leftovers after a crash do no harm.</summary>
    public void Remove()
    {
        if (Directory.Exists(Root))
            Directory.Delete(Root, recursive: true);
    }
}
