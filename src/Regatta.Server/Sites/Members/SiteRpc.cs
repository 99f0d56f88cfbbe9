using System.Collections.Immutable;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Server.Options;
using Regatta.Tables;

namespace Regatta.Server.Sites.Members;

/// <summary>Sends requests to the other nodes of this site. <c>PeerRequests</c> answers them. Thread-safe.</summary>
internal sealed class SiteRpc(ISiteLink link, ServerOptions options, TimeProvider time)
{
    /// <summary>Ids of all nodes of the site, ascending.</summary>
    public ImmutableArray<long> Nodes => link.Nodes;

    /// <summary>Ids of the other nodes, ascending.</summary>
    public IEnumerable<long> Others => link.Nodes.Where(node => node != options.RaftNodeId);

    /// <exception cref="IOException">The node cannot be reached, or its answer is malformed.</exception>
    public async Task<NodeResponse> AskAsync(long node, NodeRequest request, CancellationToken cancellationToken) =>
        NodeResponse.Parser.ParseFrom((await link.AskAsync(node, request.ToByteArray(), cancellationToken)).Span);

    /// <returns>The node's answer, or null if it did not answer within the timeout.</returns>
    /// <exception cref="OperationCanceledException">The caller's deadline has passed.</exception>
    public async Task<NodeResponse?> TryAskAsync(long node, NodeRequest request, TimeSpan timeout, CancellationToken deadline)
    {
        using TimeLimit limit = new(timeout, time, deadline);
        try
        {
            return await AskAsync(node, request, limit.Token);
        }
        catch (Exception e) when (e is IOException or OperationCanceledException)
        {
            deadline.ThrowIfCancellationRequested();
            return null;
        }
    }

    /// <summary>Asks all other nodes at once, and returns the answers that came within the timeout.</summary>
    /// <exception cref="OperationCanceledException">The caller's deadline has passed.</exception>
    public async Task<(long Node, NodeResponse Answer)[]> AskOthersAsync(NodeRequest request, TimeSpan timeout, CancellationToken deadline)
    {
        var answers = await Task.WhenAll(
            Others.Select(async node => (Node: node, Answer: await TryAskAsync(node, request, timeout, deadline))));
        return [.. answers.Where(static one => one.Answer is not null).Select(static one => (one.Node, one.Answer!))];
    }

    /// <summary>Returns the error that a response carries, or null if there is none.</summary>
    public static ServerError? ErrorOf(NodeResponse answer) =>
        answer.Refusal is { } refusal ? new((ErrorKind)refusal.Code, refusal.Message) : null;
}
