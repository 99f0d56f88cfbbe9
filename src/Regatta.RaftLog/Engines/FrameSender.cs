using Regatta.Raft.Loop;
using Regatta.Transport;

namespace Regatta.RaftLog.Engines;

internal sealed class FrameSender(IPeer peer) : IPeerSender
{
    public int Node => (int)peer.NodeId;

    public bool IsConnected => peer.IsConnected;

    public void Send(ReadOnlyMemory<byte> frame, IDisposable? owner) => peer.Post(PeerMethod.Frame, frame, owner);
}
