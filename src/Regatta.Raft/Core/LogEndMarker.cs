namespace Regatta.Raft.Core;

/// <summary>
/// Records where the log ended when a disk write began. Once the write is synced, the Raft core treats the entries up to
/// <paramref name="LastIndex"/> as durable, unless the log was truncated in the meantime.
/// </summary>
/// <param name="TruncationCount">
/// How many times the log had been truncated when the write began. The index alone would not reveal a truncation, because the log can grow
/// back during the write, even with the same entries.
/// </param>
public readonly record struct LogEndMarker(long LastIndex, long TruncationCount);
