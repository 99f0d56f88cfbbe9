using Regatta.Raft.Core;

namespace Regatta.Raft.Loop;

/// <summary>An immutable copy of a Raft group's term, leader and voters, which the consensus loop publishes for other threads.</summary>
/// <param name="Leader">The leader's node id, or 0 if unknown.</param>
/// <param name="IsReadyLeader">
/// Whether this node can serve linearizable reads: it is the leader, and its commit index covers everything committed in earlier terms.
/// </param>
/// <param name="Followers">Other members that follow this node as their leader.</param>
public sealed record LeadershipView(long Term, int Leader, bool IsReadyLeader, NodeSet Voters, NodeSet Followers);
