namespace Regatta.Raft.Core;

/// <summary>Flow control limits for the entries that a Raft leader sends to each follower.</summary>
/// <param name="MaxEntriesPerMessage">Maximum number of entries in one <see cref="MessageKind.Append"/> message.</param>
/// <param name="MaxEntriesInFlight">Maximum number of entries sent to a follower and not yet acknowledged.</param>
public sealed record FlowControlOptions(int MaxEntriesPerMessage, int MaxEntriesInFlight);
