using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Tables;

namespace Regatta.Server.Sites.Members;

/// <summary>
/// Compares a table's replicas by having every node hash the table at the same revision. Writes can continue meanwhile. If a node fails,
/// its result carries the error. Thread-safe. See decision 0009.
/// </summary>
/// <remarks>The methods' <c>wait</c>, unless null, is an earlier deadline by which each node must reach the revision.</remarks>
internal sealed class TableComparison(ISiteCalls site, TimeProvider time)
{
    private const int MostTries = 8;

    // How long to wait for the nodes to reach the target revision. The target can lie in the future, and is never reached if writes stop.
    private static readonly TimeSpan Patience = TimeSpan.FromSeconds(2);

    /// <summary>
    /// Compares the replicas at the newest revision. If ongoing writes have already moved a node past that revision, retries with a
    /// slightly later one.
    /// </summary>
    /// <exception cref="ServerException">The table has no leader, or some node was past the target revision on every attempt.</exception>
    public async Task<NodeHashes[]> AtNewestAsync(ServedTable table, CallDeadline? wait, CallDeadline deadline)
    {
        long before = 0;
        bool isPast = false;
        for (int tries = 0; tries < MostTries; tries++)
        {
            await table.Group.BarrierAsync(wait ?? deadline);
            long newest = table.Group.Reader.Revision;
            // If a node was already past the revision that we last asked for, ask for a future one. Aim ahead by the number of revisions
            // written since that attempt, multiplied by 2^tries.
            long margin = isPast ? Math.Max(1, newest - before) << tries : 0;
            before = newest;
            (NodeHashes[] nodes, bool isLate) = await AskAsync(table, newest + margin, Patience, wait, deadline.Token);
            isPast = nodes.Any(node => node.IsPast);
            if (!isPast && !isLate)
                return nodes;
        }

        throw new ServerException(
            ErrorKind.Unavailable,
            $"cannot compare the nodes' copies, because the table changes too fast: {MostTries} attempts to hash them "
            + "at the same revision failed; try again when there are fewer writes");
    }

    /// <summary>
    /// Asks every node to hash the table's content and history once it has applied the Raft entry that contains
    /// <paramref name="revision"/>. If any node is already past that entry, it is too late to compare the content. All nodes then return
    /// only the history hash at exactly <paramref name="revision"/>.
    /// </summary>
    public async Task<NodeHashes[]> AtAsync(ServedTable table, long revision, CallDeadline? wait, CancellationToken deadline)
    {
        if (revision >= table.Group.Reader.Revision)
        {
            (NodeHashes[] nodes, _) = await AskAsync(table, revision, Timeout.InfiniteTimeSpan, wait, deadline);
            if (!nodes.Any(node => node.IsPast))
                return nodes;
        }

        return await Task.WhenAll(site.Members.Select(node => site.ChainAsync(node, table, revision, wait?.Token ?? deadline)));
    }

    /// <summary>
    /// Asks all nodes to hash the table at the given revision. If one node is already past it, cancels the other requests, because the
    /// hashes could not be compared.
    /// </summary>
    private async Task<(NodeHashes[] Nodes, bool IsLate)> AskAsync(
        ServedTable table, long revision, TimeSpan patience, CallDeadline? wait, CancellationToken deadline)
    {
        using CancellationTokenSource stop = CancellationTokenSource.CreateLinkedTokenSource(deadline);
        Task<NodeHashes>[] answers = [.. site.Members.Select(node => HashAsync(node, table, revision, wait, stop.Token))];
        Task<bool> lateness = StopIfLateAsync(table.Group, revision, patience, stop);
        await foreach (Task<NodeHashes> answer in Task.WhenEach(answers))
        {
            if (!answer.IsCompletedSuccessfully || (await answer).IsPast)
                await stop.CancelAsync();
        }

        await stop.CancelAsync();
        return (await Task.WhenAll(answers), await lateness);
    }

    private async Task<NodeHashes> HashAsync(long node, ServedTable table, long revision, CallDeadline? wait, CancellationToken stop)
    {
        if (wait is null)
            return await site.HashAsync(node, table, revision, stop);
        using CancellationTokenSource working = CancellationTokenSource.CreateLinkedTokenSource(stop);
        using CancellationTokenSource waiting = CancellationTokenSource.CreateLinkedTokenSource(stop, wait.Token);
        Task<NodeHashes> hash = site.HashAsync(node, table, revision, working.Token);
        // A node returns its chain hash as soon as it has the revision. That tells a node that works from one that is stuck.
        if (await site.ChainAsync(node, table, revision, waiting.Token) is { Failure.Kind: ErrorKind.Unavailable })
            await working.CancelAsync();
        return await hash;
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
