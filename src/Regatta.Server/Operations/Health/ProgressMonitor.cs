using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Security.Connections;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Server.Sites;
using Regatta.Server.Sites.Members;
using Regatta.Server.Sites.Staleness;
using Regatta.Tables;

namespace Regatta.Server.Operations.Health;

/// <summary>
/// Watches this node's progress from outside the threads that can hang. While the node is impaired, it asks the peers whether one of them
/// does better. If so, the node yields: it is not ready, and sends its callers elsewhere. A healthy node sends no messages.
/// </summary>
internal sealed partial class ProgressMonitor(
    NodeProgress progress, SiteRpc rpc, SiteLeadership leadership, TableCatalogue catalogue, ServedTables served, ServerOptions options,
    TimeProvider time, ILogger<ProgressMonitor> logger)
{
    private static readonly TimeSpan Interval = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan TransferTimeout = TimeSpan.FromSeconds(3);

    // An upstream that does not pace its transfers (1.0.0-rc.1) makes any node that pulls look slow. Each node must get time to finish.
    private readonly RetryGate _pullTransfers = new(new Backoff(TimeSpan.FromSeconds(2), TimeSpan.FromMinutes(30), Random.Shared));
    private bool _wasOutranked;

    /// <summary>Runs until cancelled. Call it once.</summary>
    public Task RunAsync(CancellationToken stopping) => WorkLoop.RunAsync(CheckAsync, Interval, time, logger, stopping);

    private async Task CheckAsync(CancellationToken stopping)
    {
        progress.Observe();
        (long Node, NodeResponse Answer)[] peers = progress.LastingRank == default
            ? []
            : await rpc.AskOthersAsync(new NodeRequest { Health = new HealthRequest() }, Interval, stopping);
        ProgressRank own = progress.LastingRank;
        long[] better = [.. peers.Where(peer => Outranks(peer.Answer.Health?.Progress, own)).Select(static peer => peer.Node)];
        // A node that reaches no peer has no Raft leader, and so is not ready. While its Raft thread hangs, it cannot notice that itself.
        bool isOutranked = better.Length > 0 || (progress.HasStalledLog && peers.Length == 0 && rpc.Others.Any());

        // Change only after two equal results. When a whole site recovers, some node is always first, and a busy peer can miss a request.
        if (isOutranked != progress.Yields && (isOutranked == _wasOutranked || own == default))
            SetYields(isOutranked);
        _wasOutranked = isOutranked;
        if (own == default)
            _pullTransfers.RecordSuccess();
        if (progress.Yields && better.Length > 0 && !progress.HasStalledLog && progress.Impairments().Any(HindersLeading))
            await TransferLeadershipAsync(better, stopping);
    }

    private static bool Outranks(PeerProgress? peer, ProgressRank own) =>
        peer is { IsServing: true } && own.IsWorseThan(new ProgressRank(HasStalledDisk: false, (int)peer.StaleTables, peer.IsCutOff));

    private void SetYields(bool yields)
    {
        progress.Yields = yields;
        if (yields)
            LogYields(progress.Impairments().FirstOrDefault()?.Message);
        else
            LogResumes();
    }

    /// <summary>
    /// A Raft leader without the witnesses' lease renews no watermarks and expires no leases, which affects all sites. One that is cut off
    /// from another group's leader keeps that node from its own tables, and pulls nothing without the catalogue.
    /// At a follower site, one whose link is too slow or whose upstream is stale makes the whole site lag.
    /// One that cannot apply entries answers no writes.
    /// </summary>
    private bool HindersLeading(Impairment impairment) =>
        impairment.Cause is StallCause.Disk or StallCause.NoLeader
        || (leadership.Leads
            ? impairment.Cause == StallCause.CutOff
            : impairment.Cause is StallCause.CutOff or StallCause.Stale && _pullTransfers.IsOpen(time));

    /// <summary>The next check repeats a transfer that fails.</summary>
    private async Task TransferLeadershipAsync(long[] successors, CancellationToken stopping)
    {
        using TimeLimit limit = new(TransferTimeout, time, stopping);
        ITableGroup[] led = [.. served.Snapshot.Tables.Select(static table => table.Group).Append(catalogue.Group)
            .Where(group => group.LeaderNodeId == options.RaftNodeId)];
        if (led.Length > 0)
            _pullTransfers.RecordFailure(time);
        await Task.WhenAll(led.Select((group, at) => group.MoveLeaderAsync(successors[at % successors.Length], limit.Token).AsTask()));
    }

    [LoggerMessage(LogLevel.Warning, "Node is not ready, because it makes no progress: {Reason}")]
    private partial void LogYields(string? reason);

    [LoggerMessage(LogLevel.Information, "Node no longer does worse than its peers")]
    private partial void LogResumes();
}
