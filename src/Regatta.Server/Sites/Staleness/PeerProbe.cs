using Regatta.Protocol.Peer;
using Regatta.Protocol.Replication;
using Regatta.Server.Sites.Members;

namespace Regatta.Server.Sites.Staleness;

/// <summary>
/// Asks the other nodes of this site for their freshness watermarks (the revision and time from which a table's staleness is calculated),
/// and applies them to this node's tables. Thread-safe.
/// </summary>
internal sealed class PeerProbe(SiteRpc rpc, ProbeMessages messages, TimeProvider time)
{
    private static readonly NodeRequest Request = new() { Probe = new ProbeRequest() };

    /// <summary>Asks the other nodes for their watermarks, and applies the answers that arrive in time.</summary>
    /// <param name="isAsked">Given a node's id, returns whether to ask that node.</param>
    public Task ProbeAllAsync(Func<long, bool> isAsked, TimeSpan timeout, CancellationToken cancellationToken) =>
        Task.WhenAll(rpc.Others.Where(isAsked).Select(node => ProbeAsync(node, timeout, cancellationToken)));

    private async Task ProbeAsync(long node, TimeSpan timeout, CancellationToken cancellationToken)
    {
        try
        {
            long asked = time.GetTimestamp();
            if (await rpc.TryAskAsync(node, Request, timeout, cancellationToken) is { Probe: { } known })
                messages.Take(known, asked);
        }
        catch (Exception e) when (e is IOException or OperationCanceledException)
        {
            // The answer is malformed, or this node is stopping. Keep the current watermarks.
        }
    }
}
