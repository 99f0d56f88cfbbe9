using Regatta.Core;

namespace Regatta.Tables.Snapshots;

/// <summary>The callbacks with which <c>SnapshotSource</c> creates a snapshot of one table on this node.</summary>
/// <param name="Checkpoint">
/// Creates a copy of the table in a new directory, with the state at the call or a later one: <c>TableStore.Checkpoint</c>.
/// </param>
/// <param name="Applied">The table's applied state; a checkpoint that starts now has at least that.</param>
/// <param name="Term">
/// The group's Raft term on this node. Read after the checkpoint was created, so it is at least that of the state.
/// </param>
internal sealed record SnapshotOrigin(Action<string> Checkpoint, Func<AppliedState> Applied, Func<long> Term);
