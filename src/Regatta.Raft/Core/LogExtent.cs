namespace Regatta.Raft.Core;

/// <summary>
/// Identifies the entries that a disk write covers: those up to <paramref name="Last"/>. The core uses it to ignore a finished sync if the
/// log was truncated meanwhile.
/// </summary>
/// <param name="Truncations">
/// Number of log truncations before the write began. The index alone is not enough: an entry can be replaced, and even restored, during the
/// write.
/// </param>
public readonly record struct LogExtent(long Last, long Truncations);
