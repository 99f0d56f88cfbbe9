using Microsoft.Extensions.Logging;
using Regatta.Protocol.Peer;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Peers;
using Regatta.Storage.DataDirectory;
using Regatta.Tables.Site;

namespace Regatta.Server.Promotions;

/// <summary>
/// Asks this site's nodes for their <see cref="NodeDirectory.CopyId"/>. A node that has none takes over a peer's, because its data comes
/// from the same copies. See docs/design/failover.md#copy-ids. Thread-safe.
/// </summary>
internal sealed class CopyIdSurvey(
    PeerRpcClient rpc, ISiteMembership membership, WriteGate gate, NodeDirectory directory, ServerOptions options, TimeProvider time,
    ILogger<CopyIdSurvey> logger)
{
    private static readonly TimeSpan PeerTimeout = TimeSpan.FromSeconds(1);

    /// <summary>Asks until a majority has answered once. Runs until cancelled.</summary>
    public Task RunAsync(CancellationToken stopping) => WorkLoop.RunAsync(AskAtStartAsync, [], time, logger, stopping);

    /// <returns>The copy id of each node that has one, by node id. Null if fewer than a majority have answered.</returns>
    public async Task<Dictionary<long, ulong>?> TryCollectAsync(CancellationToken cancellationToken)
    {
        var responses = await rpc.CallPeersAsync(new NodeRequest { Health = new() }, PeerTimeout, cancellationToken);
        var peers = responses.Where(static peer => peer.Response.Health is not null).ToArray();
        // A node that is joining or leaving might never answer.
        int memberCount = membership.Nodes.Count(static node => node.State == MemberState.Member);
        if (peers.Length + 1 <= memberCount / 2)
            return null;

        Dictionary<long, ulong> copyIds = peers.Where(static peer => peer.Response.Health.CopyId != 0)
            .ToDictionary(static peer => peer.Node, static peer => peer.Response.Health.CopyId);
        if (copyIds.Count > 0)
            directory.InheritCopyId(copyIds.Values.First());
        if (directory.CopyId != 0)
            copyIds[options.RaftNodeId] = directory.CopyId;
        gate.OnCopyIdKnown();
        return copyIds;
    }

    private async Task<TimeSpan> AskAtStartAsync(CancellationToken stopping) =>
        await TryCollectAsync(stopping) is null ? StartupSiteSurvey.PollInterval : Timeout.InfiniteTimeSpan;
}
