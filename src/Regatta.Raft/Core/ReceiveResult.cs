namespace Regatta.Raft.Core;

/// <param name="AppendFrom">
/// The caller must truncate its log at this index and write the message's entries from this index on. 0 if the log is unchanged.
/// </param>
/// <param name="RequiredSnapshotIndex">
/// The caller must fetch a snapshot at this index or later from the sender, then call <see cref="RaftCore.OnSnapshotInstalled"/>. 0 if no
/// snapshot is needed.
/// </param>
/// <param name="HasDiverged">
/// The logs have diverged: the leader lacks an entry that is committed on this node, or has a different one at its index. Raft rules this
/// out, unless a disk was restored to an older state.
/// </param>
public readonly record struct ReceiveResult(long AppendFrom = 0, long RequiredSnapshotIndex = 0, bool HasDiverged = false);
