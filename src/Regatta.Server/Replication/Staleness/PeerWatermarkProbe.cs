using Regatta.Protocol.Peer;
using Regatta.Protocol.Replication;
using Regatta.Server.Peers;

namespace Regatta.Server.Replication.Staleness;

/// <summary>Fetches the watermarks of this site's other nodes, and applies them to this node's tables. Thread-safe.</summary>
internal sealed class PeerWatermarkProbe(PeerRpcClient rpc, WatermarkMessages messages, TimeProvider time)
{
    private static readonly NodeRequest ProbeMessage = new() { Probe = new ProbeRequest() };

    public Task ProbeAllAsync(Func<long, bool> nodeFilter, TimeSpan timeout, CancellationToken cancellationToken) =>
        Task.WhenAll(rpc.PeerIds.Where(nodeFilter).Select(node => ProbeAsync(node, timeout, cancellationToken)));

    private async Task ProbeAsync(long node, TimeSpan timeout, CancellationToken cancellationToken)
    {
        try
        {
            long sentAt = time.GetTimestamp();
            if (await rpc.TryCallAsync(node, ProbeMessage, timeout, cancellationToken) is { Probe: { } response })
                messages.Apply(response, sentAt);
        }
        catch (Exception e) when (e is IOException or OperationCanceledException)
        {
            // The answer is malformed, or this node is stopping. Keep the current watermarks.
        }
    }
}
