namespace Regatta.Raft.Core;

/// <summary>
/// The result of <see cref="RaftCore.Receive"/>: tells the caller to write entries, fetch a snapshot, or handle a diverged log.
/// </summary>
/// <param name="AppendFrom">
/// The log now ends with the message's entries from this index on: write them, and delete what was at these indexes and
/// after them. 0: the log is unchanged.
/// </param>
/// <param name="SnapshotIndex">
/// Fetch a snapshot of this index or a later one from the sender, then call <see cref="RaftCore.Restore"/>. 0: none is needed.
/// </param>
/// <param name="IsContradiction">
/// The leader lacks an entry that is committed here, or has another one at its index. No message can cause that; a disk that was put back
/// to an older state can.
/// </param>
public readonly record struct Received(long AppendFrom = 0, long SnapshotIndex = 0, bool IsContradiction = false);
