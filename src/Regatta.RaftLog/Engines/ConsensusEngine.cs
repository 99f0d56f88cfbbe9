using Microsoft.Extensions.Logging;
using Regatta.RaftLog.Log;
using Regatta.Transport;

namespace Regatta.RaftLog.Engines;

/// <summary>
/// A selectable Raft implementation, which replicates the tables' logs between the nodes of a site. All nodes of a site must use the same
/// one.
/// </summary>
public abstract class ConsensusEngine
{
    /// <summary>Regatta's own Raft implementation. See <see cref="Raft.Core.RaftCore"/>.</summary>
    public static ConsensusEngine Raft { get; } = new LoopEngine();

    /// <summary>The engine's name, as used in the <c>raft.engine</c> option.</summary>
    public abstract string Name { get; }

    public virtual bool CanChangeMembers => false;

    /// <summary>
    /// Whether <see cref="INodeConsensus.Tick"/> and <see cref="IConsensus.FindFault"/> must be called periodically, even on an idle node.
    /// </summary>
    public virtual bool NeedsPolling => false;

    public override string ToString() => Name;

    /// <summary>The returned instance serves all of the node's Raft groups.</summary>
    internal abstract INodeConsensus Start(EngineContext node);
}

/// <summary>
/// The running consensus engine of this node: creates each group's <c>IConsensus</c> and handles messages that concern several groups.
/// Thread-safe.
/// </summary>
internal interface INodeConsensus
{
    /// <summary>The instance is inactive until <see cref="IConsensus.StartAsync"/> is called.</summary>
    IConsensus Create(GroupReplica group);

    /// <summary>Runs the engine's periodic work, once per heartbeat interval. Must not block.</summary>
    void Tick();

    /// <summary>Handles an engine-specific RPC from another node that covers several groups, such as batched heartbeats.</summary>
    /// <exception cref="InvalidDataException">The request is malformed.</exception>
    /// <exception cref="NotSupportedException">The engine has no such call.</exception>
    ValueTask<ReadOnlyMemory<byte>> HandleAsync(
        long fromNode, PeerMethod method, ReadOnlyMemory<byte> request, CancellationToken cancellationToken);

    /// <inheritdoc cref="IPeerHandler.Receive"/>
    void Receive(long fromNode, PeerMethod method, ReadOnlyMemory<byte> message);
}

/// <param name="ScratchPath">A directory for temporary files, which is emptied whenever the node starts.</param>
internal sealed record EngineContext(
    long NodeId, SiteMembers Members, RaftLogStore Log, string ScratchPath, FailStop FailStop, GroupOptions Options, ILoggerFactory Loggers,
    TimeProvider Time);

/// <param name="Log">The group's Raft log, already opened.</param>
internal sealed record GroupReplica(long GroupId, EntryLog Log, AppliedProgress Progress)
{
    public required Func<long> GetFlushedIndex { get; init; }

    public required IDivergenceTracker DivergenceCheck { get; init; }

    public required Func<bool> ShouldDeferElection { get; init; }

    /// <summary>See <see cref="Raft.Loop.IReplica.RefusesWritesOnFullDisk"/>. Only Regatta's own engine asks.</summary>
    public required Func<bool, bool> RefusesWritesOnFullDisk { get; init; }

    /// <summary>
    /// Called when this node needs a snapshot because the entries that it is missing have been compacted on the leader. The arguments are
    /// the leader's node id and the minimum snapshot index. Can be called repeatedly.
    /// </summary>
    public required Action<long, long> RequestSnapshot { get; init; }
}

/// <summary>
/// Tracks whether this node's committed entries have diverged from a Raft leader's, so that the engine refuses that leader's messages. Its
/// methods are cheap.
/// </summary>
internal interface IDivergenceTracker
{
    /// <summary>
    /// Whether the given leader's messages must be refused, because this node's committed entries are known to differ from that leader's.
    /// </summary>
    bool RefusesLeader(long leader, long term);

    /// <summary>Called when a message from the given leader contradicts this node's committed entries.</summary>
    void OnDivergence(long leader, long term);
}
