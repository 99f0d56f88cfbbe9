using Regatta.Raft.Core;

namespace Regatta.Raft.Loop;

/// <summary>An immutable copy of a Raft group's term, leader and voters, which the consensus loop publishes for other threads.</summary>
/// <param name="Leader">Node id; 0: none is known.</param>
/// <param name="IsReady">
/// This node leads, and everything that was committed before its term is committed here: it can serve linearizable reads.
/// </param>
/// <param name="Following">Other members that follow this node as their leader.</param>
public sealed record GroupView(long Term, int Leader, bool IsReady, NodeSet Voters, NodeSet Following);
