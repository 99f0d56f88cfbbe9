using System.Collections.Immutable;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Server.Options;
using Regatta.Tables;

namespace Regatta.Server.Peers;

/// <summary>Sends requests to the other nodes of this site. <c>PeerRequestDispatcher</c> answers them. Thread-safe.</summary>
internal sealed class PeerRpcClient(ISitePeerRpc link, ServerOptions options, TimeProvider time)
{
    /// <summary>Ids of all nodes of the site, ascending.</summary>
    public ImmutableArray<long> NodeIds => link.Nodes;

    /// <summary>Ids of the other nodes, ascending.</summary>
    public IEnumerable<long> PeerIds => link.Nodes.Where(node => node != options.RaftNodeId);

    /// <exception cref="IOException">The node cannot be reached, or its answer is malformed.</exception>
    public async Task<NodeResponse> CallAsync(long node, NodeRequest request, CancellationToken cancellationToken) =>
        NodeResponse.Parser.ParseFrom((await link.CallAsync(node, request.ToByteArray(), cancellationToken)).Span);

    /// <returns>The node's answer, or null if it did not answer within the timeout.</returns>
    /// <exception cref="OperationCanceledException">The caller's deadline has passed.</exception>
    public async Task<NodeResponse?> TryCallAsync(long node, NodeRequest request, TimeSpan timeout, CancellationToken deadline)
    {
        using TimeLimit limit = new(timeout, time, deadline);
        try
        {
            return await CallAsync(node, request, limit.Token);
        }
        catch (Exception e) when (e is IOException or OperationCanceledException)
        {
            deadline.ThrowIfCancellationRequested();
            return null;
        }
    }

    /// <summary>Asks all other nodes at once, and returns the answers that came within the timeout.</summary>
    /// <exception cref="OperationCanceledException">The caller's deadline has passed.</exception>
    public async Task<(long Node, NodeResponse Response)[]> CallPeersAsync(
        NodeRequest request, TimeSpan timeout, CancellationToken deadline)
    {
        var responses = await Task.WhenAll(
            PeerIds.Select(async node => (Node: node, Response: await TryCallAsync(node, request, timeout, deadline))));
        return [.. responses.Where(static peer => peer.Response is not null).Select(static peer => (peer.Node, peer.Response!))];
    }

    public static ServerError? ErrorOf(NodeResponse response) =>
        response.Refusal is { } refusal ? new((ErrorKind)refusal.Code, refusal.Message) : null;
}
