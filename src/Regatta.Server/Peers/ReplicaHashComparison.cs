using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Tables;

namespace Regatta.Server.Peers;

/// <summary>
/// Compares a table's replicas by having every node hash the table at the same revision. Writes can continue meanwhile. If a node fails,
/// its result carries the error. Thread-safe. See docs/design/storage.md#hashes-at-one-revision.
/// </summary>
/// <remarks>The methods' <c>waitDeadline</c>, unless null, is an earlier deadline by which each node must reach the revision.</remarks>
internal sealed class ReplicaHashComparison(INodeAdminClient site, TimeProvider time)
{
    private const int MaxAttempts = 8;

    // How long to wait for the nodes to reach the target revision. The target can lie in the future, and is never reached if writes stop.
    private static readonly TimeSpan CatchUpTimeout = TimeSpan.FromSeconds(2);

    /// <summary>
    /// Compares the replicas at the newest revision. If ongoing writes have already moved a node past that revision, retries with a
    /// slightly later one.
    /// </summary>
    /// <exception cref="ServerException">The table has no leader, or some node was past the target revision on every attempt.</exception>
    public async Task<ReplicaHashes[]> CompareLatestAsync(ServedTable table, CallDeadline? waitDeadline, CallDeadline deadline)
    {
        long previous = 0;
        bool isPast = false;
        for (int attempt = 0; attempt < MaxAttempts; attempt++)
        {
            await table.Group.ReadBarrierOrThrowAsync(waitDeadline ?? deadline);
            long newest = table.Group.Reader.Revision;
            // If a node was already past the revision that we last asked for, ask for a future one. Aim ahead by the number of revisions
            // written since that attempt, multiplied by 2^attempt.
            long margin = isPast ? Math.Max(1, newest - previous) << attempt : 0;
            previous = newest;
            (ReplicaHashes[] nodes, bool timedOut) =
                await HashOnAllNodesAsync(table, newest + margin, CatchUpTimeout, waitDeadline, deadline.Token);
            isPast = nodes.Any(node => node.IsPastRevision);
            if (!isPast && !timedOut)
                return nodes;
        }

        throw new ServerException(
            ErrorKind.Unavailable,
            $"cannot compare the nodes' copies, because the table changes too fast: {MaxAttempts} attempts to hash them "
            + "at the same revision failed; try again when there are fewer writes");
    }

    /// <summary>
    /// Asks every node to hash the table's content and history once it has applied the Raft entry that contains
    /// <paramref name="revision"/>. If any node is already past that entry, it is too late to compare the content. All nodes then return
    /// only the history hash at exactly <paramref name="revision"/>.
    /// </summary>
    public async Task<ReplicaHashes[]> CompareAtAsync(
        ServedTable table, long revision, CallDeadline? waitDeadline, CancellationToken deadline)
    {
        if (revision >= table.Group.Reader.Revision)
        {
            (ReplicaHashes[] nodes, _) = await HashOnAllNodesAsync(table, revision, Timeout.InfiniteTimeSpan, waitDeadline, deadline);
            if (!nodes.Any(node => node.IsPastRevision))
                return nodes;
        }

        return await Task.WhenAll(
            site.Members.Select(node => site.GetChainHashAsync(node, table, revision, waitDeadline?.Token ?? deadline)));
    }

    /// <summary>
    /// Asks all nodes to hash the table at the given revision. If one node is already past it, cancels the other requests, because the
    /// hashes could not be compared.
    /// </summary>
    private async Task<(ReplicaHashes[] Nodes, bool TimedOut)> HashOnAllNodesAsync(
        ServedTable table, long revision, TimeSpan timeout, CallDeadline? waitDeadline, CancellationToken deadline)
    {
        using CancellationTokenSource stop = CancellationTokenSource.CreateLinkedTokenSource(deadline);
        Task<ReplicaHashes>[] responses = [.. site.Members.Select(node => HashAsync(node, table, revision, waitDeadline, stop.Token))];
        Task<bool> timeoutTask = CancelOnTimeoutAsync(table.Group, revision, timeout, stop);
        await foreach (Task<ReplicaHashes> response in Task.WhenEach(responses))
        {
            if (!response.IsCompletedSuccessfully || (await response).IsPastRevision)
                await stop.CancelAsync();
        }

        await stop.CancelAsync();
        return (await Task.WhenAll(responses), await timeoutTask);
    }

    private async Task<ReplicaHashes> HashAsync(
        long node, ServedTable table, long revision, CallDeadline? waitDeadline, CancellationToken stop)
    {
        if (waitDeadline is null)
            return await site.HashAsync(node, table, revision, stop);
        using CancellationTokenSource hashCancellation = CancellationTokenSource.CreateLinkedTokenSource(stop);
        using CancellationTokenSource waitCancellation = CancellationTokenSource.CreateLinkedTokenSource(stop, waitDeadline.Token);
        Task<ReplicaHashes> hash = site.HashAsync(node, table, revision, hashCancellation.Token);
        // A node returns its chain hash as soon as it has the revision. That tells a node that works from one that is stuck.
        if (await site.GetChainHashAsync(node, table, revision, waitCancellation.Token) is { Failure.Kind: ErrorKind.Unavailable })
            await hashCancellation.CancelAsync();
        return await hash;
    }

    private async Task<bool> CancelOnTimeoutAsync(ITableGroup group, long revision, TimeSpan timeout, CancellationTokenSource stop)
    {
        using CancellationTokenSource timer = new(timeout, time);
        using CancellationTokenSource linked = CancellationTokenSource.CreateLinkedTokenSource(timer.Token, stop.Token);
        try
        {
            await group.WaitForRevisionAsync(revision, linked.Token);
            return false;
        }
        catch (OperationCanceledException) when (linked.IsCancellationRequested)
        {
            bool timedOut = !stop.IsCancellationRequested;
            await stop.CancelAsync();
            return timedOut;
        }
    }
}
