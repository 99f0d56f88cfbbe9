using Regatta.Core;
using Regatta.RaftLog.Log;

namespace Regatta.Tables.Snapshots;

/// <summary>A snapshot that is complete on this node's disk, synced and checked, but not in use.</summary>
/// <param name="Paths">Its directory <see cref="SnapshotPaths.State"/> can be opened as a table.</param>
/// <param name="LeaderTerm">The serving node's term when it was requested; at least that of <paramref name="Applied"/>.</param>
/// <param name="Files">Hash over its files.</param>
internal sealed record FetchedSnapshot(long Group, SnapshotPaths Paths, AppliedState Applied, long LeaderTerm, UInt128 Files)
{
    /// <summary>See <see cref="StateSwitch.Members"/>.</summary>
    public GroupMembers? Members { get; init; }
}
