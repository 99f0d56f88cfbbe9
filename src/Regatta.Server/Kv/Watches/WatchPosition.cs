using Regatta.Core;

namespace Regatta.Server.Kv.Watches;

/// <summary>How far a watch has read the changelog, with the hash that identifies the history up to there.</summary>
/// <param name="NextRevision">The next revision to read.</param>
/// <param name="PreviousChain">The running hash of the table's history before <paramref name="NextRevision"/>, or null if unknown.</param>
/// <param name="IsHistoryVerified">False if the hash came from the client and has not yet been checked against the table.</param>
internal readonly record struct WatchPosition(long NextRevision, ChainHash? PreviousChain, bool IsHistoryVerified);

/// <summary>The result of a watch's attempt to join the changelog reader that all caught-up watches of a table share.</summary>
internal enum WatchJoinResult
{
    /// <summary>The watch now gets its events from the table's shared changelog reader.</summary>
    Joined,

    /// <summary>The shared reader is ahead of the watch, so the watch must keep reading the changelog on its own.</summary>
    Behind,

    /// <summary>The history that the watch has seen differs from the table's.</summary>
    OtherHistory,
}
