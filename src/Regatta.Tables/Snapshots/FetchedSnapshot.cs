using Regatta.Core;
using Regatta.RaftLog.Log;

namespace Regatta.Tables.Snapshots;

/// <summary>A downloaded snapshot that is complete, synced and verified on this node's disk, but not installed yet.</summary>
/// <param name="Paths">
/// Where it is stored. The directory <see cref="SnapshotDownloadPaths.CompleteFilesDirectory"/> can be opened as a table.
/// </param>
/// <param name="LeaderTerm">
/// The serving node's Raft term when the snapshot was requested; at least the term of <paramref name="Applied"/>.
/// </param>
internal sealed record FetchedSnapshot(long Group, SnapshotDownloadPaths Paths, AppliedState Applied, long LeaderTerm, UInt128 ContentHash)
{
    /// <summary>The group's members as reported by the serving node. See <see cref="SnapshotMetadata.Members"/>.</summary>
    public GroupMembers? Members { get; init; }

    /// <summary>Whether a node that is catching up got it from the group's Raft leader, so that it needs no divergence check.</summary>
    public bool IsFromLeader { get; init; }
}
