using Google.Protobuf;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Replication.Pull;
using Regatta.Server.Sites.Members;

namespace Regatta.Server.Sites.FollowerSite;

/// <summary>
/// Transfers a table's Raft leadership within a follower site if the current leader has been unable to reach the leader site for a while,
/// or falls further and further behind, and another node reaches it. Only the Raft leader pulls a table's changes.
/// </summary>
/// <param name="targets">Returns the tables that are replicated from the leader site.</param>
/// <param name="status">Returns a table's replication status by Raft group id, or null if this node does not pull that table.</param>
internal sealed partial class PullHandover(
    SiteRpc rpc, Func<IEnumerable<PullTarget>> targets, Func<long, PullStatus?> status, BacklogTrend backlogs, TimeProvider time,
    ILogger<PullHandover> logger)
{
    private static readonly TimeSpan Interval = TimeSpan.FromSeconds(1);

    // How long this node must be unable to reach the leader site before it gives up a table's Raft leadership. If only one node of the
    // leader site has failed, this is long enough to notice and switch to another.
    private static readonly TimeSpan Patience = TimeSpan.FromSeconds(3);
    private static readonly TimeSpan AskTimeout = TimeSpan.FromSeconds(3);
    private static readonly TimeSpan MoveTimeout = TimeSpan.FromSeconds(5);

    private Dictionary<long, long> _unreachableSince = [];

    /// <summary>
    /// Periodically transfers the Raft leadership of tables that this node cannot pull from the leader site. Runs until cancelled.
    /// </summary>
    public Task RunAsync(CancellationToken cancellationToken) => WorkLoop.RunAsync(LookAsync, Interval, time, logger, cancellationToken);

    private async Task LookAsync(CancellationToken cancellationToken)
    {
        List<long> slow = backlogs.Observe(group => status(group)?.State is PullState.Following or PullState.CatchingUp);
        List<PullTarget> due = Due(slow);
        if (due.Count == 0)
            return;
        // Checking one table is enough: the connection to the leader site is what matters.
        long[] reaching = await WhoReachesAsync(due[0].Name, cancellationToken);
        for (int i = 0; i < due.Count && reaching.Length > 0; i++)
        {
            // Check again, because this node might have reconnected to the leader site in the meantime. A needless transfer could lose a
            // pending `regatta table adopt` command, which is kept only in the Raft leader's memory.
            if (IsCutOff(due[i]) || slow.Contains(due[i].Group.GroupId))
                await MoveAsync(due[i], reaching[i % reaching.Length], cancellationToken);
        }
    }

    private bool IsCutOff(PullTarget target) => status(target.Group.GroupId)?.State == PullState.LeaderUnreachable;

    /// <summary>
    /// Returns the tables whose Raft leadership should move, because their replication has been unable to reach the leader site for at
    /// least <c>Patience</c>. The waiting period then starts over for those tables.
    /// </summary>
    /// <param name="slow">The group ids of tables that are due at once.</param>
    private List<PullTarget> Due(List<long> slow)
    {
        List<PullTarget> due = [];
        Dictionary<long, long> waiting = [];
        foreach (PullTarget target in targets())
        {
            long group = target.Group.GroupId;
            if (!IsCutOff(target) && !slow.Contains(group))
                continue;
            long since = _unreachableSince.GetValueOrDefault(group, time.GetTimestamp());
            if (time.GetElapsedTime(since) >= Patience || slow.Contains(group))
                due.Add(target);
            else
                waiting.Add(group, since);
        }

        _unreachableSince = waiting;
        return due;
    }

    private async Task<long[]> WhoReachesAsync(string table, CancellationToken cancellationToken)
    {
        NodeRequest request = new() { Reach = new ReachRequest { Table = ByteString.CopyFromUtf8(table) } };
        var answers = await rpc.AskOthersAsync(request, AskTimeout, cancellationToken);
        return [.. answers.Where(static other => other.Answer.Reach?.Reaches == true).Select(static other => other.Node)];
    }

    private async Task MoveAsync(PullTarget target, long node, CancellationToken cancellationToken)
    {
        using TimeLimit limit = new(MoveTimeout, time, cancellationToken);
        try
        {
            string? obstacle = await target.Group.MoveLeaderAsync(node, limit.Token);
            if (obstacle is null)
                LogMoved(target.Name, target.Group.GroupId, node);
            else
                LogNotMoved(target.Name, target.Group.GroupId, node, obstacle);
        }
        catch (OperationCanceledException) when (!cancellationToken.IsCancellationRequested)
        {
            LogNotMoved(target.Name, target.Group.GroupId, node, "it did not become the leader in time");
        }
    }

    [LoggerMessage(LogLevel.Warning,
        "Leadership of table {Table} (group {GroupId}) moved to node {Node}, because this node cannot reach the leader site "
        + "or keep up with it")]
    private partial void LogMoved(string table, long groupId, long node);

    [LoggerMessage(LogLevel.Warning,
        "Leadership of table {Table} (group {GroupId}) could not be moved to node {Node}, which reaches the leader site: {Reason}")]
    private partial void LogNotMoved(string table, long groupId, long node, string reason);
}
