using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Tables;

namespace Regatta.Server.Sites.Members;

/// <summary>
/// Makes all nodes of the site hash a table at the same revision, to compare the replicas, even while it is written to; see decision 0009.
/// A node's failure is reported in its result. Thread-safe.
/// </summary>
internal sealed class TableComparison(ISiteCalls site, TimeProvider time)
{
    private const int MostTries = 8;

    // How long to wait for a future revision chosen for the comparison, which is never reached if writes stop.
    private static readonly TimeSpan Patience = TimeSpan.FromSeconds(2);

    /// <summary>
    /// Compares at the newest revision, or at a slightly later one if nodes apply newer revisions before all have received the request.
    /// </summary>
    /// <exception cref="ServerException">There is no leader, or nodes had already applied later revisions at every try.</exception>
    public async Task<NodeHashes[]> AtNewestAsync(ServedTable table, CallDeadline deadline)
    {
        long before = 0;
        bool isPast = false;
        for (int tries = 0; tries < MostTries; tries++)
        {
            await table.Group.BarrierAsync(deadline);
            long newest = table.Group.Reader.Revision;
            // If a node was already past the last target, aim ahead by the number of revisions written since, times 2^tries.
            long margin = isPast ? Math.Max(1, newest - before) << tries : 0;
            before = newest;
            (NodeHashes[] nodes, bool isLate) = await AskAsync(table, newest + margin, Patience, deadline.Token);
            isPast = nodes.Any(node => node.IsPast);
            if (!isPast && !isLate)
                return nodes;
        }

        throw new ServerException(
            ErrorKind.Unavailable,
            $"the table changes too fast to hash all nodes at one revision: {MostTries} attempts failed, "
                + $"the last one after revision {before}; try again");
    }

    /// <summary>
    /// Compares content and history at <paramref name="revision"/>, or at the end of the log entry that contains it. If a node has already
    /// applied later revisions, compares only the history up to exactly <paramref name="revision"/>.
    /// </summary>
    public async Task<NodeHashes[]> AtAsync(ServedTable table, long revision, CancellationToken deadline)
    {
        if (revision >= table.Group.Reader.Revision)
        {
            (NodeHashes[] nodes, _) = await AskAsync(table, revision, Timeout.InfiniteTimeSpan, deadline);
            if (!nodes.Any(node => node.IsPast))
                return nodes;
        }

        return await Task.WhenAll(site.Members.Select(node => site.ChainAsync(node, table, revision, deadline)));
    }

    /// <summary>
    /// Asks all nodes. As soon as one reports that it is past the revision, cancels the others, whose work would be useless.
    /// </summary>
    private async Task<(NodeHashes[] Nodes, bool IsLate)> AskAsync(
        ServedTable table, long revision, TimeSpan patience, CancellationToken deadline)
    {
        using CancellationTokenSource stop = CancellationTokenSource.CreateLinkedTokenSource(deadline);
        Task<NodeHashes>[] answers = [.. site.Members.Select(node => site.HashAsync(node, table, revision, stop.Token))];
        Task<bool> lateness = StopIfLateAsync(table.Group, revision, patience, stop);
        await foreach (Task<NodeHashes> answer in Task.WhenEach(answers))
        {
            if (!answer.IsCompletedSuccessfully || (await answer).IsPast)
                await stop.CancelAsync();
        }

        await stop.CancelAsync();
        return (await Task.WhenAll(answers), await lateness);
    }

    private async Task<bool> StopIfLateAsync(ITableGroup group, long revision, TimeSpan patience, CancellationTokenSource stop)
    {
        using CancellationTokenSource late = new(patience, time);
        using CancellationTokenSource either = CancellationTokenSource.CreateLinkedTokenSource(late.Token, stop.Token);
        try
        {
            await group.WaitForRevisionAsync(revision, either.Token);
            return false;
        }
        catch (OperationCanceledException) when (either.IsCancellationRequested)
        {
            bool isLate = !stop.IsCancellationRequested;
            await stop.CancelAsync();
            return isLate;
        }
    }
}
