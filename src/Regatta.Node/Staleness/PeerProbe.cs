using Google.Protobuf;
using Regatta.Protocol.Peer;
using Regatta.Protocol.Replication;
using Regatta.RaftLog;
using Regatta.Tables;

namespace Regatta.Node;

/// <summary>Requests the freshness watermarks of the other nodes of this site. Thread-safe.</summary>
internal sealed class PeerProbe(ISiteLink link, long self, ProbeMessages messages, TimeProvider time)
{
    private static readonly byte[] Question = new NodeRequest { Probe = new ProbeRequest() }.ToByteArray();

    private readonly long[] _others = [.. link.Nodes.Where(node => node != self)];

    /// <summary>
    /// Applies the watermarks of the nodes that answer in time. Does not fail: without an answer the watermarks stay as they are.
    /// </summary>
    public Task ProbeAllAsync(TimeSpan timeout, CancellationToken cancellationToken) => Task.WhenAll(_others.Select(node => AskAsync(node, timeout, cancellationToken)));

    private async Task AskAsync(long node, TimeSpan timeout, CancellationToken cancellationToken)
    {
        using TimeLimit limit = new(timeout, time, cancellationToken);
        try
        {
            long asked = time.GetTimestamp();
            NodeResponse answer = NodeResponse.Parser.ParseFrom((await link.AskAsync(node, Question, limit.Token)).Span);
            if (answer.Probe is { } known)
                messages.Take(known, asked);
        }
        catch (Exception e) when (e is IOException or InvalidProtocolBufferException or OperationCanceledException or ObjectDisposedException)
        {
            // See the summary. A node with an older version does not support the request.
        }
    }
}
