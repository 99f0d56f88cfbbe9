using Google.Protobuf;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using Kind = Regatta.Protocol.Peer.NodeRequest.RequestOneofCase;

namespace Regatta.Server.Peers;

/// <summary>Hashes this node's copy of a table for another node, which can cancel its request.</summary>
internal sealed class TableHashPeerHandler(ServedTables tables, TableHashing hashing) : IPeerRequestHandler
{
    private readonly InFlightPeerRequests _inFlightRequests = new();

    public IEnumerable<PeerRoute> Routes =>
    [
        new(Kind.Hash, (request, token) => HashAsync(request.Id, request.Hash, hashing.HashAsync, token)),
        new(Kind.Chain, (request, token) => HashAsync(request.Id, request.Chain, hashing.GetChainHashAsync, token)),
        new(Kind.Withdrawn, request => CancelRequest(request.Withdrawn)),
    ];

    private async Task<NodeResponse> HashAsync(
        ByteString id, TableHashRequest request, Func<ServedTable, long, CancellationToken, Task<ReplicaHashes>> hash,
        CancellationToken token)
    {
        ServedTable table = tables.GetEvenIfSyncing(request.Table);
        ReplicaHashes hashes =
            await _inFlightRequests.RunAsync(id, cancellation => hash(table, (long)request.Revision, cancellation), token);
        if (hashes.Failure is { } failure)
            throw failure.ToException();
        return new NodeResponse { Hash = hashes.ToMessage() };
    }

    private NodeResponse CancelRequest(ByteString id)
    {
        _inFlightRequests.Cancel(id);
        return new NodeResponse();
    }
}
