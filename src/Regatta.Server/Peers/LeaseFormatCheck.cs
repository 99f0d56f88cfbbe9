using Regatta.Protocol.Peer;

namespace Regatta.Server.Peers;

/// <summary>
/// Finds out when all nodes of this site can apply the lease commands that 1.0.0-rc.2 lacks. Such a node would stop at the first of them.
/// Other sites never receive these commands. Thread-safe.
/// </summary>
internal sealed class LeaseFormatCheck(PeerRpcClient rpc, TimeProvider time)
{
    private static readonly TimeSpan PeerTimeout = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan RetryDelay = TimeSpan.FromSeconds(1);

    private volatile bool _isConfirmed;

    /// <summary>Once true, it stays true, because nodes are never downgraded.</summary>
    public bool AllNodesUnderstandCheckpoints => _isConfirmed;

    /// <summary>Asks the other nodes until each has confirmed.</summary>
    public async Task RunAsync(CancellationToken cancellationToken)
    {
        HashSet<long> confirmed = [];
        NodeRequest request = new() { LeaseFormat = new() };
        try
        {
            while (true)
            {
                foreach (long node in rpc.PeerIds.Except(confirmed).ToArray())
                {
                    if (await rpc.TryCallAsync(node, request, PeerTimeout, cancellationToken) is { UnderstandsLeaseCheckpoints: true })
                        confirmed.Add(node);
                }

                if (!rpc.NodeIds.IsEmpty && confirmed.IsSupersetOf(rpc.PeerIds))
                    break;
                await Task.Delay(RetryDelay, time, cancellationToken);
            }

            _isConfirmed = true;
        }
        catch (OperationCanceledException) when (cancellationToken.IsCancellationRequested)
        {
            // The node is shutting down.
        }
    }
}
