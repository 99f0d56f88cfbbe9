using Regatta.Raft.Loop;
using Regatta.Transport;

namespace Regatta.RaftLog.Engines;

/// <summary>Sends the consensus loop's frames (batches of Raft messages) over the connection to another node.</summary>
internal sealed class FrameSender(IPeer peer) : IPeerSender
{
    public int Node => (int)peer.NodeId;

    public bool IsConnected => peer.IsConnected;

    public void Send(ReadOnlyMemory<byte> frame) => peer.Post(PeerMethod.Frame, frame);
}
