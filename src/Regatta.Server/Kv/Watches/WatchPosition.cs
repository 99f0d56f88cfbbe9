using Regatta.Core;

namespace Regatta.Server.Kv.Watches;

/// <param name="PreviousChain">The running hash of the table's history before <paramref name="NextRevision"/>, or null if unknown.</param>
/// <param name="IsHistoryVerified">False if the hash came from the client and has not yet been checked against the table.</param>
internal readonly record struct WatchPosition(long NextRevision, ChainHash? PreviousChain, bool IsHistoryVerified);

internal enum WatchJoinResult
{
    JoinedSharedReader,

    /// <summary>The shared reader is ahead of the watch, so the watch must keep reading the changelog on its own.</summary>
    Behind,

    /// <summary>The history that the watch has seen differs from the table's.</summary>
    OtherHistory,
}
