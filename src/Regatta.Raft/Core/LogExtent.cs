namespace Regatta.Raft.Core;

/// <summary>What a write to the log covers: the entries up to <paramref name="Last"/>, as they are between two truncations.</summary>
/// <param name="Truncations">How often the log had been truncated. An entry can be replaced, and come back, while a write runs.</param>
public readonly record struct LogExtent(long Last, long Truncations);
