using Regatta.Protocol.Peer;

namespace Regatta.Server.Peers;

/// <summary>How a node answers one kind of request from another node of its site.</summary>
/// <param name="HandleAsync">Throws a <see cref="ServerException"/> to refuse the request.</param>
internal sealed record PeerRoute(NodeRequest.RequestOneofCase Kind, Func<NodeRequest, CancellationToken, Task<NodeResponse>> HandleAsync)
{
    /// <summary>For a request whose answer needs no waiting.</summary>
    public PeerRoute(NodeRequest.RequestOneofCase kind, Func<NodeRequest, NodeResponse> handle)
        : this(kind, (request, _) => Task.FromResult(handle(request)))
    {
    }
}
