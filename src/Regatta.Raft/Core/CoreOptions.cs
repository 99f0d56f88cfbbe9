namespace Regatta.Raft.Core;

/// <summary>Flow control limits for the entries that a Raft leader sends to each follower.</summary>
/// <param name="MaxEntriesPerMessage">Most entries of one <see cref="MessageKind.Append"/>.</param>
/// <param name="MaxEntriesInFlight">Most entries that a follower has been sent and has not acknowledged.</param>
public sealed record CoreOptions(int MaxEntriesPerMessage, int MaxEntriesInFlight);
