using Regatta.Raft.Loop;
using Regatta.RaftLog.Log;
using Regatta.Transport;

namespace Regatta.RaftLog.Engines;

/// <summary>
/// Regatta's own Raft engine, the default. It runs a node's <see cref="ConsensusLoop"/> on the thread that writes the log.
/// </summary>
internal sealed class LoopEngine : ConsensusEngine
{
    public override string Name => "raft";

    public override bool CanChangeMembers => true;

    internal override INodeConsensus Start(EngineContext node)
    {
        ConsensusLoopOptions options = new()
        {
            ElectionTimeout = node.Options.ElectionTimeout,
            MaxElectionTimeout = node.Options.MaxElectionTimeout,
            HeartbeatInterval = node.Options.HeartbeatInterval,
            MaxBytesInFlight = Math.Max(2 << 20, node.Log.Options.MaxPendingBytes / 4),
            ToLogRecord = static (term, content) => LogRecord.FromWireContent(term, content.Span),
        };
        IEnumerable<FrameSender> CreateSenders() => node.Members.Peers.Select(static peer => new FrameSender(peer));
        ConsensusLoop loop = new((int)node.NodeId, CreateSenders(), options, node.Time, node.Log.WakeWriter, node.Log.Trace);
        node.Log.AttachLoop(loop);
        node.Members.Changed += () => loop.SetPeers(CreateSenders());
        return new NodeLoop(node, loop);
    }

    private sealed class NodeLoop(EngineContext node, ConsensusLoop loop) : INodeConsensus
    {
        public IConsensus Create(GroupReplica group) => new LoopConsensus(node, loop, group);

        public void Tick()
        {
            // Nothing to do: the consensus loop runs its own timers.
        }

        public ValueTask<ReadOnlyMemory<byte>> HandleAsync(
            long fromNode, PeerMethod method, ReadOnlyMemory<byte> request, CancellationToken cancellationToken) =>
            throw new NotSupportedException($"This node does not serve {method}: node {fromNode} runs another consensus engine.");

        public void Receive(long fromNode, PeerMethod method, ReadOnlyMemory<byte> message)
        {
            try
            {
                loop.Receive((int)fromNode, message);
            }
            catch (InvalidDataException e)
            {
                throw new MalformedFrameException($"it sent a frame that cannot be read: {e.Message}");
            }
        }
    }
}
