using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Server.Options;
using Regatta.Server.Peers;
using Regatta.Tables;
using Regatta.Tables.Hosting;

namespace Regatta.Server.Lifecycle;

/// <summary>
/// Hands over the Raft groups that this node leads while it still opens other tables, which can take hours on an empty disk. Until then, it
/// does none of a leader's work, such as pulling changes and expiring leases.
/// </summary>
internal sealed class StartupLeadershipTransfer(
    IGroupHost groups, PeerRpcClient rpc, ServerOptions options, TimeProvider time, ILogger<StartupLeadershipTransfer> logger)
{
    private static readonly TimeSpan CheckInterval = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan TransferTimeout = TimeSpan.FromSeconds(3);

    public async Task RunDuringAsync(Task opening)
    {
        using CancellationTokenSource opened = new();
        Task loop = WorkLoop.RunAsync(TransferAsync, CheckInterval, time, logger, opened.Token);
        await opening.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        await opened.CancelAsync();
        await loop.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        await opening;
    }

    private async Task TransferAsync(CancellationToken cancellationToken)
    {
        ITableGroup[] ledGroups = [.. groups.GroupsOnDisk.Select(id => groups.TryGet(id, out ITableGroup? group) ? group : null)
            .OfType<ITableGroup>().Where(group => group.LeaderNodeId == options.RaftNodeId)];
        if (ledGroups.Length == 0)
            return;
        // Only nodes that have opened their tables answer this request.
        var peers = await rpc.CallPeersAsync(new NodeRequest { Member = new() }, CheckInterval, cancellationToken);
        if (peers.Length == 0)
            return;
        // Choose at random, so that a peer whose copy is damaged is not chosen every time.
        using TimeLimit limit = new(TransferTimeout, time, cancellationToken);
        await Task.WhenAll(
            ledGroups.Select(group => group.MoveLeaderAsync(peers[Random.Shared.Next(peers.Length)].Node, limit.Token).AsTask()));
    }
}
