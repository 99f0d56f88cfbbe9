using Regatta.Core;

namespace Regatta.Replication.Watch;

/// <summary>How far a watch has read the changelog, with the hash that identifies the history up to there.</summary>
/// <param name="Next">The next revision to read.</param>
/// <param name="Before">
/// The chain hash (running hash of the table's history) at the revision before <paramref name="Next"/>; null: unknown.
/// </param>
/// <param name="IsProven">False: the hash comes from the client and has not yet been compared with the table's.</param>
internal readonly record struct WatchPosition(long Next, ChainHash? Before, bool IsProven);

/// <summary>The result of a watch's attempt to join the changelog reader that all caught-up watches of a table share.</summary>
internal enum Joining
{
    /// <summary>The watch has joined.</summary>
    Joined,

    /// <summary>The shared reader is ahead: the watch must read on by itself.</summary>
    NotYet,

    /// <summary>The watch has another history than the table.</summary>
    OtherHistory,
}
