using System.Collections.Concurrent;
using Regatta.RaftLog.Engines;
using Regatta.Transport;

namespace Regatta.Raft.DotNext;

/// <summary>
/// The alternative Raft engine: the DotNext.Net.Cluster library with Regatta's log and transport, kept for comparison with Regatta's own
/// engine.
/// </summary>
/// <remarks>docs/design/decisions/0007-appendix.md lists what had to be worked around.</remarks>
public sealed class DotNextEngine : ConsensusEngine
{
    private DotNextEngine()
    {
    }

    public static DotNextEngine Instance { get; } = new();

    public override string Name => "dotnext";

    public override bool NeedsPolling => true;

    internal override INodeConsensus Start(EngineContext node) => new DotNextNode(node);
}

/// <summary>The running DotNext engine of one node: tracks its Raft groups, and batches their heartbeats and commit notices.</summary>
internal sealed class DotNextNode : INodeConsensus
{
    private readonly ConcurrentDictionary<long, DotNextConsensus> _running = new();
    private readonly EngineContext _context;
    private readonly Heartbeats _heartbeats;

    public DotNextNode(EngineContext context)
    {
        _context = context;
        _heartbeats = new Heartbeats(context.Members, () => _running.Values, context.Options.MaxElectionTimeout, context.Time);
        Notices = new CommitNotices(context.Members, context.Options.AppendTimeout, context.Time);
    }

    /// <summary>Sends the commit indexes of groups that this node leads to the other nodes.</summary>
    public CommitNotices Notices { get; }

    public IConsensus Create(GroupReplica group) => new DotNextConsensus(_context, this, group);

    public void Tick() => _heartbeats.Send();

    public async ValueTask<ReadOnlyMemory<byte>> HandleAsync(
        long fromNode, PeerMethod method, ReadOnlyMemory<byte> request, CancellationToken cancellationToken)
    {
        switch (method)
        {
            case PeerMethod.Commits:
                await CommitNotices.ReceiveAsync(request, group => Find(group)?.Log).ConfigureAwait(false);
                return default;
            case PeerMethod.Heartbeats:
                return await Heartbeats.ReceiveAsync(
                    fromNode, request, Find, _context.Options.HeartbeatInterval, _context.Time, cancellationToken).ConfigureAwait(false);
            default:
                throw new NotSupportedException($"This node does not serve {method}: node {fromNode} runs another consensus engine.");
        }
    }

    public void Receive(long fromNode, PeerMethod method, ReadOnlyMemory<byte> message) =>
        throw new MalformedFrameException($"it sent {method}, as another consensus engine does");

    /// <summary>Registers a group, so that it takes part in the node's batched heartbeats and commit notices.</summary>
    public void Add(long groupId, DotNextConsensus group) => _running[groupId] = group;

    public void Remove(long groupId, DotNextConsensus group) => _running.TryRemove(new(groupId, group));

    private DotNextConsensus? Find(long groupId) => _running.GetValueOrDefault(groupId);
}
