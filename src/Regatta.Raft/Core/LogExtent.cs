namespace Regatta.Raft.Core;

/// <summary>
/// Identifies the entries that a disk write covers: those up to <paramref name="Last"/>. The core uses it to ignore a finished sync if the
/// log was truncated meanwhile.
/// </summary>
/// <param name="Truncations">How often the log had been truncated. An entry can be replaced, and come back, while a write runs.</param>
public readonly record struct LogExtent(long Last, long Truncations);
