using System.Collections.Concurrent;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Storage;
using Regatta.Storage.DataDirectory;
using Regatta.Tables.Groups;
using Regatta.Tables.Histories;
using Regatta.Tables.Site;
using Regatta.Tables.Snapshots;
using Regatta.Tables.State;
using Regatta.Transport;

namespace Regatta.Tables.Hosting;

/// <summary>
/// Replaces this node's copy of a table with a snapshot from another node of the site, when the Raft entries that it needs have been
/// compacted or when the copy has diverged from the leader's. Thread-safe.
/// </summary>
internal sealed partial class SnapshotCatchUp(
    NodeDirectory directory, GroupContext context, GroupSet groups, GroupLifecycle lifecycle, SnapshotFetchLimiter fetches,
    SnapshotStaging staging, CancellationToken stopping)
{
    private readonly ILogger _logger = context.Loggers.CreateLogger<SnapshotCatchUp>();
    private readonly ConcurrentDictionary<long, Task> _tasksByGroup = new();

    /// <summary>No new fetch starts once the node is shutting down.</summary>
    public Task DrainAsync() => Task.WhenAll(_tasksByGroup.Values);

    public bool IsRunning(long groupId) => _tasksByGroup.ContainsKey(groupId);

    /// <inheritdoc cref="GroupContext.RequestSnapshot"/>
    public void Start(SnapshotCatchUpRequest request)
    {
        // Every AppendEntries from the leader triggers this call again, but only one fetch per group is started.
        if (stopping.IsCancellationRequested || !groups.TryGetSlot(request.GroupId, out GroupSlot? slot))
            return;
        // LeaderNodeId is 0 when the group needs the snapshot in order to apply a log entry that installs it. SnapshotStaging might already
        // be fetching that snapshot, so do not start a second fetch. If the first one fails, the group calls this method again.
        if (request.LeaderNodeId == 0 && staging.IsFetching(request.GroupId))
            return;
        if (request.LeaderNodeId == 0 && context.Members.IsSingleNode)
        {
            context.FailStop.Trigger(
                $"Table '{slot.Spec?.Name}' (group {request.GroupId}): the snapshot that log entry {request.MinIndex} installs is "
                    + $"missing from {Path.Combine(directory.TablesPath, $"{request.GroupId}")}, and no other node has it. Put it back, "
                    + "or start the node with an empty data directory: it then fetches all tables from the leader site.");
            return;
        }

        TaskCompletionSource done = new(TaskCreationOptions.RunContinuationsAsynchronously);
        if (slot.SnapshotFetchRetryGate.CanRetry(context.Time) && _tasksByGroup.TryAdd(request.GroupId, done.Task))
            // Switch to the thread pool: the caller may be the Raft log's thread, and the fetch begins with file I/O.
            _ = Task.Run(() => CatchUpAsync(slot, request, done));
    }

    private async Task CatchUpAsync(GroupSlot slot, SnapshotCatchUpRequest request, TaskCompletionSource done)
    {
        using CancellationTokenSource linked = CancellationTokenSource.CreateLinkedTokenSource(stopping, slot.DropCancellation.Token);
        try
        {
            if (request.HasDiverged && slot.Storage is { } storage)
                DivergenceMarker.Set(storage.Directory);
            FetchedSnapshot snapshot = await fetches.RunAsync(request.GroupId, () => FetchAsync(slot, request, linked.Token), linked.Token)
                .ConfigureAwait(false);
            if (request.HasDiverged || await FindDivergenceAsync(request, snapshot, linked.Token).ConfigureAwait(false))
            {
                await ReplaceHistoryAsync(slot, request, snapshot, linked.Token).ConfigureAwait(false);
            }
            else
            {
                await lifecycle.RestartAsync(
                    slot,
                    _ =>
                    {
                        SnapshotInstall.Run(slot.Storage!, context.Log, snapshot, replaced: null);
                        // The data is known to match the leader's only if it came from the leader.
                        return snapshot.IsFromLeader;
                    }).ConfigureAwait(false);
                LogCaughtUp(request.GroupId, snapshot.Applied.Index);
            }

            slot.SnapshotFetchRetryGate.RecordSuccess();
        }
        catch (OperationCanceledException) when (linked.IsCancellationRequested)
        {
            // The node is shutting down, or the table was deleted.
        }
        catch (Exception e)
        {
            // A failed fsync stops the node. Other failures need no retry here: the leader's next message or the next divergence check
            // triggers another attempt, which resumes the snapshot download.
            fetches.StopNodeOnSyncFailure(e);
            slot.SnapshotFetchRetryGate.RecordFailure(context.Time);
            // A full disk is reported already, and a line for each attempt might be written to that disk.
            if (!IsDiskFullFor(request))
                LogNotCaughtUp(e, request.GroupId, request.LeaderNodeId);
        }
        finally
        {
            _tasksByGroup.TryRemove(request.GroupId, out _);
            done.SetResult();
        }
    }

    /// <remarks>
    /// The snapshot should contain all entries that this node has acknowledged, because they might be committed. But a snapshot holds only
    /// committed entries, and the leader might be unable to commit these without this node. To avoid waiting forever, we accept any
    /// snapshot after <c>ReadBarrierTimeout</c>.
    /// </remarks>
    private SnapshotCatchUpRequest ChooseReplacementIndex(GroupSlot slot, SnapshotCatchUpRequest request)
    {
        DivergedTableReplacement? replacement = slot.DivergedCopyReplacement;
        if (replacement is null || replacement.LeaderNodeId != request.LeaderNodeId)
        {
            // Delete the files of an earlier fetch, because they may contain a history that this leader does not share.
            SnapshotDownloadPaths.ForCatchUp(directory, request.GroupId).Remove();
            slot.DivergedCopyReplacement = replacement = new DivergedTableReplacement(request.LeaderNodeId, context.Time.GetTimestamp());
        }

        if (context.Time.GetElapsedTime(replacement.StartedAt) < context.Options.ReadBarrierTimeout)
            return request;
        return request with { MinIndex = 0 };
    }

    /// <summary>
    /// Checks that a copy which seems only to lag has no write that the leader lacks. No entry can show that, because the leader has
    /// compacted them.
    /// </summary>
    /// <returns>True if the copy has diverged. Its group then knows that too.</returns>
    private async Task<bool> FindDivergenceAsync(
        SnapshotCatchUpRequest request, FetchedSnapshot snapshot, CancellationToken cancellationToken)
    {
        if (request.LeaderNodeId == 0 || groups.Find(request.GroupId) is not { } group)
            return false;
        AppliedState applied = group.Status.Applied;
        if (applied.Revision == 0 || applied.Index >= snapshot.Applied.Index)
            return false;
        // At a follower site, or across a promotion, one of those entries may have replaced the table's history on purpose.
        if (applied.Epoch != snapshot.Applied.Epoch || !directory.HasBecomeLeaderSite(applied.Epoch))
            return false;
        using TimeLimit timeout = new(context.Options.ReadBarrierTimeout, context.Time, cancellationToken);
        ReadOnlyMemory<byte> reply = await context.Members.GetPeer(request.LeaderNodeId)!
            .CallAsync(request.GroupId, PeerMethod.Compare, HistoryPoint.Of(term: 0, applied).Encode(), timeout.Token)
            .ConfigureAwait(false);
        if (HistoryPoint.DecodeVerdict(reply) != HistoryVerdict.Different)
            return false;
        group.OnDivergence(request.LeaderNodeId);
        return true;
    }

    /// <summary>Replaces this node's diverged copy with the leader's snapshot, and moves the old copy to quarantine.</summary>
    private async Task ReplaceHistoryAsync(
        GroupSlot slot, SnapshotCatchUpRequest request, FetchedSnapshot snapshot, CancellationToken cancellationToken)
    {
        if (slot.Storage?.Store is not { } oldStore || context.Members.GetPeer(request.LeaderNodeId) is not { } leader)
            return;
        ReplacedHistory replaced;
        using (TimeLimit timeout = new(context.Options.ReadBarrierTimeout, context.Time, cancellationToken))
        {
            long forkRevision =
                await DivergencePointFinder.FindAsync(oldStore, request.GroupId, leader, timeout.Token).ConfigureAwait(false);
            replaced =
                new ReplacedHistory(slot.Spec!.Name, forkRevision, oldStore.Revision, request.LeaderNodeId, context.Time.GetUtcNow());
        }

        bool isReplaced = false;
        await lifecycle.RestartAsync(
            slot,
            group =>
            {
                // Check again that our copy differs from the leader's, because another node may have become leader during the fetch. The
                // group is stopped now, so the answer can no longer change.
                isReplaced = group.HasDivergedFrom(request.LeaderNodeId);
                if (!isReplaced)
                {
                    snapshot.Paths.Remove();
                    return group.UnavailableReason is null;
                }

                SnapshotInstall.Run(slot.Storage!, context.Log, snapshot, replaced);
                slot.Storage!.QuarantineReplaced();
                return true;
            }).ConfigureAwait(false);
        slot.DivergedCopyReplacement = null;
        if (!isReplaced)
            return;
        if (replaced.HasLostRevisions)
            LogRevisionsLost(
                replaced.Table, request.GroupId, replaced.FirstRevision, replaced.LastRevision, request.LeaderNodeId,
                directory.QuarantineRoot);
        else
            LogHistoryReplaced(replaced.Table, request.GroupId, request.LeaderNodeId, directory.QuarantineRoot);
    }

    private async Task<FetchedSnapshot> FetchAsync(GroupSlot slot, SnapshotCatchUpRequest request, CancellationToken cancellationToken)
    {
        using SemaphoreScope held = await slot.SnapshotFetchLock.EnterAsync(cancellationToken).ConfigureAwait(false);
        GroupSpec spec = slot.Spec ?? throw new InvalidOperationException($"Group {request.GroupId} was never started.");
        if (request.HasDiverged)
            request = ChooseReplacementIndex(slot, request);
        SnapshotFetch fetch = new(
            SnapshotDownloadPaths.ForCatchUp(directory, request.GroupId), request.GroupId, spec.Incarnation,
            fetches.CreateOptions(slot, mustShrink: IsDiskFullFor(request), isForMajority: false), context.Time,
            context.Loggers.CreateLogger<SnapshotFetch>());
        if (request.LeaderNodeId == 0)
            return await FetchFromAnyAsync(fetch, request, cancellationToken).ConfigureAwait(false);
        IPeer leader = context.Members.GetPeer(request.LeaderNodeId)
            ?? throw new InvalidOperationException($"Group {request.GroupId} cannot fetch from itself.");
        FetchedSnapshot snapshot = await FetchFromPeerAsync(fetch, leader, request, cancellationToken).ConfigureAwait(false);
        return snapshot with { IsFromLeader = true };
    }

    private async Task<FetchedSnapshot> FetchFromPeerAsync(
        SnapshotFetch fetch, IPeer peer, SnapshotCatchUpRequest request, CancellationToken cancellationToken)
    {
        SnapshotOpenRequest openRequest = new(request.MinIndex, 0, IsDiskFullFor(request) ? SnapshotOpenRequest.CompactedSentinelHash : 0);
        FetchedSnapshot snapshot = await fetch.RunAsync(peer, openRequest, cancellationToken).ConfigureAwait(false);
        return snapshot with
        {
            Members = await MembersRequest.SendAsync(peer, request.GroupId, snapshot.Applied.Index, context.Members, cancellationToken)
                .ConfigureAwait(false),
        };
    }

    private bool IsDiskFullFor(SnapshotCatchUpRequest request) => groups.Find(request.GroupId) is { IsOutOfSpace: true };

    /// <remarks>
    /// Asks the Raft leader first. Its snapshot can be served at once, whereas another node's must first be compared with the leader's
    /// history, and reads fail until then.
    /// </remarks>
    private async Task<FetchedSnapshot> FetchFromAnyAsync(
        SnapshotFetch fetch, SnapshotCatchUpRequest request, CancellationToken cancellationToken)
    {
        Exception? cause = null;
        long? leaderId = groups.Find(request.GroupId)?.LeaderNodeId;
        foreach (IPeer peer in context.Members.Peers.OrderByDescending(peer => peer.NodeId == leaderId))
        {
            try
            {
                FetchedSnapshot snapshot = await FetchFromPeerAsync(fetch, peer, request, cancellationToken).ConfigureAwait(false);
                return snapshot with { IsFromLeader = peer.NodeId == leaderId };
            }
            catch (Exception e) when (e is not SyncFailedException && !cancellationToken.IsCancellationRequested)
            {
                cause = e;
            }
        }

        throw new InvalidOperationException(
            $"Group {request.GroupId}: no other node has a snapshot up to index {request.MinIndex}.", cause);
    }

    [LoggerMessage(Level = LogLevel.Information, Message = "Group {Group} installed a snapshot at index {Index}")]
    private partial void LogCaughtUp(long group, long index);

    [LoggerMessage(Level = LogLevel.Error,
        Message = "Table {Table} (group {Group}) lost revisions {First} to {Last}, because older copies of data directories were restored "
            + "on a majority of the nodes. This node now has the state of node {Node}; its former state is kept in {Directory}")]
    private partial void LogRevisionsLost(string table, long group, long first, long last, long node, string directory);

    [LoggerMessage(Level = LogLevel.Warning,
        Message = "Table {Table} (group {Group}) was replaced by the state of node {Node}; its former state is kept in {Directory}")]
    private partial void LogHistoryReplaced(string table, long group, long node, string directory);

    [LoggerMessage(
        Level = LogLevel.Warning, Message = "Group {Group} could not fetch a snapshot from its leader, node {Node}. The node tries again")]
    private partial void LogNotCaughtUp(Exception cause, long group, long node);
}
