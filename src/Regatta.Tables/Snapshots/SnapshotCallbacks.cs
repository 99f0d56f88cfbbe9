using Regatta.Core;

namespace Regatta.Tables.Snapshots;

/// <summary>The callbacks with which <c>SnapshotSource</c> creates a snapshot of one table on this node.</summary>
/// <param name="Checkpoint">
/// Copies the table to a new directory, including at least all writes made before the call. See <c>TableStore.Checkpoint</c>.
/// </param>
/// <param name="GetApplied">
/// Returns the table's applied index and revision. A checkpoint started afterwards is at least that recent.
/// </param>
/// <param name="GetTerm">
/// Returns the group's Raft term on this node. Called after the checkpoint is created, so it is at least the checkpoint's term.
/// </param>
internal sealed record SnapshotCallbacks(Action<string> Checkpoint, Func<AppliedState> GetApplied, Func<long> GetTerm)
{
    /// <summary>For a compacted snapshot: whether the node can make one of at most so many bytes.</summary>
    public Func<long, CancellationToken, Task<bool>>? HasSpaceForAsync { get; init; }
}
