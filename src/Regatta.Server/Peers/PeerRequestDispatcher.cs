using Google.Protobuf;
using Regatta.Protocol.Peer;
using Regatta.Server.Options;

namespace Regatta.Server.Peers;

/// <summary>Passes each request that another node sends through <see cref="PeerRpcClient"/> to its handler. Thread-safe.</summary>
internal sealed class PeerRequestDispatcher(IEnumerable<IPeerRequestHandler> handlers, ServerOptions options)
{
    private readonly Dictionary<NodeRequest.RequestOneofCase, PeerRoute> _routes =
        handlers.SelectMany(static handler => handler.Routes).ToDictionary(static route => route.Kind);

    public async Task<ReadOnlyMemory<byte>> HandleAsync(ReadOnlyMemory<byte> request, CancellationToken cancellationToken)
    {
        try
        {
            return (await DispatchAsync(NodeRequest.Parser.ParseFrom(request.Span), cancellationToken)).ToByteArray();
        }
        catch (ServerException e)
        {
            return new NodeResponse { Refusal = new Refusal { Code = (int)e.Error.GeneralKind, Message = e.Message } }.ToByteArray();
        }
    }

    private Task<NodeResponse> DispatchAsync(NodeRequest request, CancellationToken cancellationToken)
    {
        if (_routes.TryGetValue(request.RequestCase, out PeerRoute? route))
            return route.HandleAsync(request, cancellationToken);
        throw ServerError.Invalid(
            $"node {options.RaftNodeId} did not recognize a request from another node of its site; "
            + "run the same build of Regatta on all nodes").ToException();
    }
}
