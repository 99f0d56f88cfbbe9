using Regatta.Core;

namespace Regatta.Server.Kv.Watches;

/// <summary>How far a watch has read the changelog, with the hash that identifies the history up to there.</summary>
/// <param name="Next">The next revision to read.</param>
/// <param name="Before">The running hash of the table's history before <paramref name="Next"/>, or null if unknown.</param>
/// <param name="IsProven">False if the hash came from the client and has not yet been checked against the table.</param>
internal readonly record struct WatchPosition(long Next, ChainHash? Before, bool IsProven);

/// <summary>The result of a watch's attempt to join the changelog reader that all caught-up watches of a table share.</summary>
internal enum Joining
{
    /// <summary>The watch now gets its events from the table's shared changelog reader.</summary>
    Joined,

    /// <summary>The shared reader is ahead of the watch, so the watch must keep reading the changelog on its own.</summary>
    NotYet,

    /// <summary>The history that the watch has seen differs from the table's.</summary>
    OtherHistory,
}
