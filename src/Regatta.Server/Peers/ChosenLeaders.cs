using System.Collections.Concurrent;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Server.Options;
using Regatta.Tables;
using Kind = Regatta.Protocol.Peer.NodeRequest.RequestOneofCase;

namespace Regatta.Server.Peers;

/// <summary>
/// Remembers the Raft leaders that operators have chosen, so that balancing does not undo their moves. Only a table's preferred leader
/// would, so only that node remembers the choice, until it restarts. Thread-safe.
/// </summary>
internal sealed class ChosenLeaders(PeerRpcClient rpc, ServerOptions options) : IPeerRequestHandler
{
    private static readonly TimeSpan RequestTimeout = TimeSpan.FromSeconds(1);

    private readonly ConcurrentDictionary<long, long> _nodeByGroup = new();

    public IEnumerable<PeerRoute> Routes => [new(Kind.ChosenLeader, request => Remember(request.ChosenLeader))];

    public bool HasChosenLeader(ITableGroup group) => _nodeByGroup.TryGetValue(group.GroupId, out long node) && node == group.LeaderNodeId;

    /// <summary>The choice is lost if the preferred leader does not answer.</summary>
    public async Task RecordAsync(long groupId, long nodeId)
    {
        ChosenLeader choice = new() { GroupId = groupId, NodeId = nodeId };
        long preferred = PreferredLeader.Of(groupId, rpc.NodeIds);
        if (preferred == options.RaftNodeId)
            Remember(choice);
        else
            await rpc.TryCallAsync(preferred, new NodeRequest { ChosenLeader = choice }, RequestTimeout, CancellationToken.None);
    }

    private NodeResponse Remember(ChosenLeader choice)
    {
        _nodeByGroup[choice.GroupId] = choice.NodeId;
        return new NodeResponse();
    }
}
