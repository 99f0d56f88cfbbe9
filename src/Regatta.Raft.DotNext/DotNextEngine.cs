using System.Collections.Concurrent;
using Regatta.RaftLog.Engines;
using Regatta.Transport;

namespace Regatta.Raft.DotNext;

/// <summary>
/// The experimental Raft engine: the DotNext.Net.Cluster library with Regatta's log and transport, kept for comparison with Regatta's own
/// engine.
/// </summary>
/// <remarks>docs/design/consensus.md#the-dotnext-engine lists what had to be worked around.</remarks>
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

internal sealed class DotNextNode : INodeConsensus
{
    private readonly ConcurrentDictionary<long, DotNextConsensus> _groups = new();
    private readonly EngineContext _context;
    private readonly HeartbeatBatcher _heartbeats;

    public DotNextNode(EngineContext context)
    {
        _context = context;
        _heartbeats = new HeartbeatBatcher(context.Members, () => _groups.Values, context.Options.MaxElectionTimeout, context.Time);
        CommitNotices = new CommitNoticeBatcher(context.Members, context.Options.AppendTimeout, context.Time);
    }

    public CommitNoticeBatcher CommitNotices { get; }

    public IConsensus Create(GroupReplica group) => new DotNextConsensus(_context, this, group);

    public void Tick() => _heartbeats.Send();

    public async ValueTask<ReadOnlyMemory<byte>> HandleAsync(
        long fromNode, PeerMethod method, ReadOnlyMemory<byte> request, CancellationToken cancellationToken)
    {
        switch (method)
        {
            case PeerMethod.Commits:
                await CommitNoticeBatcher.ReceiveAsync(request, group => Find(group)?.Log).ConfigureAwait(false);
                return default;
            case PeerMethod.Heartbeats:
                return await HeartbeatBatcher.ReceiveAsync(
                    fromNode, request, Find, _context.Options.HeartbeatInterval, _context.Time, cancellationToken).ConfigureAwait(false);
            default:
                throw new NotSupportedException($"This node does not serve {method}: node {fromNode} runs another consensus engine.");
        }
    }

    public void Receive(long fromNode, PeerMethod method, ReadOnlyMemory<byte> message) =>
        throw new MalformedFrameException($"it sent {method}, as another consensus engine does");

    public void Add(long groupId, DotNextConsensus group) => _groups[groupId] = group;

    public void Remove(long groupId, DotNextConsensus group) => _groups.TryRemove(new(groupId, group));

    private DotNextConsensus? Find(long groupId) => _groups.GetValueOrDefault(groupId);
}
