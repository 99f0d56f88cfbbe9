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
    NodeDirectory directory, GroupContext context, GroupSet groups, GroupLifecycle lifecycle, SnapshotFetches fetches,
    SnapshotStaging staging, CancellationToken stopping)
{
    private readonly ILogger _logger = context.Loggers.CreateLogger<SnapshotCatchUp>();
    private readonly ConcurrentDictionary<long, Task> _catchingUp = new();

    /// <summary>Waits for the snapshot fetches in progress to end. No new fetch starts once the node is shutting down.</summary>
    public Task DrainAsync() => Task.WhenAll(_catchingUp.Values);

    /// <summary>Whether the group is fetching or installing a snapshot.</summary>
    public bool IsRunning(long groupId) => _catchingUp.ContainsKey(groupId);

    /// <inheritdoc cref="GroupContext.NeedSnapshot"/>
    public void Begin(SnapshotNeed need)
    {
        // Every AppendEntries from the leader triggers this call again, but only one fetch per group is started.
        if (stopping.IsCancellationRequested || !groups.TryGetSlot(need.GroupId, out GroupSlot? slot))
            return;
        // LeaderNodeId is 0 when the group needs the snapshot in order to apply a log entry that installs it. SnapshotStaging might already
        // be fetching that snapshot, so do not start a second fetch. If the first one fails, the group calls this method again.
        if (need.LeaderNodeId == 0 && staging.IsFetching(need.GroupId))
            return;
        if (need.LeaderNodeId == 0 && context.Members.IsAlone)
        {
            context.FailStop.Trigger(
                $"Table '{slot.Spec?.Name}' (group {need.GroupId}): the snapshot that log entry {need.LeastIndex} installs is missing from "
                    + $"{Path.Combine(directory.TablesPath, $"{need.GroupId}")}, and no other node has it. Put it back, "
                    + "or start the node with an empty data directory: it then fetches all tables from the leader site.");
            return;
        }

        TaskCompletionSource done = new(TaskCreationOptions.RunContinuationsAsynchronously);
        if (slot.CatchUpRetries.IsOpen(context.Time) && _catchingUp.TryAdd(need.GroupId, done.Task))
            // Switch to the thread pool: the caller may be the Raft log's thread, and the fetch begins with file I/O.
            _ = Task.Run(() => CatchUpAsync(slot, need, done));
    }

    private async Task CatchUpAsync(GroupSlot slot, SnapshotNeed need, TaskCompletionSource done)
    {
        using CancellationTokenSource ending = CancellationTokenSource.CreateLinkedTokenSource(stopping, slot.Dropped.Token);
        try
        {
            if (need.IsOtherHistory && slot.State is { } diverged)
                DivergedMark.Set(diverged.Directory);
            FetchedSnapshot fetched = await fetches.RunAsync(need.GroupId, () => FetchAsync(slot, need, ending.Token), ending.Token)
                .ConfigureAwait(false);
            if (need.IsOtherHistory)
            {
                await ReplaceHistoryAsync(slot, need, fetched, ending.Token).ConfigureAwait(false);
            }
            else
            {
                await lifecycle.RestartAsync(
                    slot,
                    _ =>
                    {
                        SnapshotInstall.Run(slot.State!, context.Log, fetched, replaced: null);
                        // Return true if the snapshot came from the leader, so that RestartAsync knows that the data matches the leader's.
                        // If LeaderNodeId is 0, the snapshot could have come from any node.
                        return need.LeaderNodeId != 0;
                    }).ConfigureAwait(false);
                LogCaughtUp(need.GroupId, fetched.Applied.Index, need.LeaderNodeId);
            }

            slot.CatchUpRetries.RecordSuccess();
        }
        catch (OperationCanceledException) when (ending.IsCancellationRequested)
        {
            // The node is shutting down, or the table was deleted.
        }
        catch (Exception e)
        {
            // A failed fsync stops the node. Other failures need no retry here: the leader's next message or the next divergence check
            // triggers another attempt, which resumes the snapshot download.
            fetches.StopIfUnsynced(e);
            slot.CatchUpRetries.RecordFailure(context.Time);
            // A full disk is reported already, and a line for each attempt might be written to that disk.
            if (!IsDiskFullFor(need))
                LogNotCaughtUp(e, need.GroupId, need.LeaderNodeId);
        }
        finally
        {
            _catchingUp.TryRemove(need.GroupId, out _);
            done.SetResult();
        }
    }

    /// <summary>Chooses the minimum index of the snapshot that will replace this node's diverged copy of a table.</summary>
    /// <remarks>
    /// The snapshot should contain all entries that this node has acknowledged, because they might be committed. But a snapshot holds only
    /// committed entries, and the leader might be unable to commit these without this node. To avoid waiting forever, we accept any
    /// snapshot after <c>BarrierTimeout</c>.
    /// </remarks>
    private SnapshotNeed BeginOtherHistory(GroupSlot slot, SnapshotNeed need)
    {
        HistoryReplacement? replacement = slot.Replacement;
        if (replacement is null || replacement.LeaderNodeId != need.LeaderNodeId)
        {
            // Delete the files of an earlier fetch, because they may contain a history that this leader does not share.
            SnapshotPaths.OfLeader(directory, need.GroupId).Remove();
            slot.Replacement = replacement = new HistoryReplacement(need.LeaderNodeId, context.Time.GetTimestamp());
        }

        return context.Time.GetElapsedTime(replacement.Since) < context.Options.BarrierTimeout ? need : need with { LeastIndex = 0 };
    }

    /// <summary>Replaces this node's diverged copy with the leader's snapshot, and moves the old copy to quarantine.</summary>
    private async Task ReplaceHistoryAsync(GroupSlot slot, SnapshotNeed need, FetchedSnapshot fetched, CancellationToken cancellationToken)
    {
        if (slot.State?.Store is not { } former || context.Members.Peer(need.LeaderNodeId) is not { } leader)
            return;
        ReplacedHistory replaced;
        using (TimeLimit limit = new(context.Options.BarrierTimeout, context.Time, cancellationToken))
        {
            long first = await HistoryFork.FindAsync(former, need.GroupId, leader, limit.Token).ConfigureAwait(false);
            replaced = new ReplacedHistory(slot.Spec!.Name, first, former.Revision, need.LeaderNodeId, context.Time.GetUtcNow());
        }

        bool isReplaced = false;
        await lifecycle.RestartAsync(
            slot,
            group =>
            {
                // Check again that our copy differs from the leader's, because another node may have become leader during the fetch. The
                // group is stopped now, so the answer can no longer change.
                isReplaced = group.DiffersFrom(need.LeaderNodeId);
                if (!isReplaced)
                {
                    fetched.Paths.Remove();
                    return group.Withheld is null;
                }

                SnapshotInstall.Run(slot.State!, context.Log, fetched, replaced);
                slot.State!.Quarantine();
                return true;
            }).ConfigureAwait(false);
        slot.Replacement = null;
        if (!isReplaced)
            return;
        if (replaced.HasLostRevisions)
            LogRevisionsLost(
                replaced.Table, need.GroupId, replaced.FirstRevision, replaced.LastRevision, need.LeaderNodeId, directory.QuarantineRoot);
        else
            LogHistoryReplaced(replaced.Table, need.GroupId, need.LeaderNodeId, directory.QuarantineRoot);
    }

    private async Task<FetchedSnapshot> FetchAsync(GroupSlot slot, SnapshotNeed need, CancellationToken cancellationToken)
    {
        await slot.Fetching.WaitAsync(cancellationToken).ConfigureAwait(false);
        try
        {
            return await FetchOneAsync(slot, need, cancellationToken).ConfigureAwait(false);
        }
        finally
        {
            slot.Fetching.Release();
        }
    }

    private async Task<FetchedSnapshot> FetchOneAsync(GroupSlot slot, SnapshotNeed need, CancellationToken cancellationToken)
    {
        GroupSpec spec = slot.Spec ?? throw new InvalidOperationException($"Group {need.GroupId} was never started.");
        if (need.IsOtherHistory)
            need = BeginOtherHistory(slot, need);
        SnapshotFetch fetch = new(
            SnapshotPaths.OfLeader(directory, need.GroupId), need.GroupId, spec.Incarnation,
            fetches.OptionsFor(slot, mustShrink: IsDiskFullFor(need), isForMajority: false), context.Time,
            context.Loggers.CreateLogger<SnapshotFetch>());
        if (need.LeaderNodeId == 0)
            return await FetchFromAnyAsync(fetch, need, cancellationToken).ConfigureAwait(false);
        IPeer leader = context.Members.Peer(need.LeaderNodeId)
            ?? throw new InvalidOperationException($"Group {need.GroupId} cannot fetch from itself.");
        return await RunAsync(fetch, leader, need, cancellationToken).ConfigureAwait(false);
    }

    private async Task<FetchedSnapshot> RunAsync(SnapshotFetch fetch, IPeer peer, SnapshotNeed need, CancellationToken cancellationToken)
    {
        SnapshotOpenRequest wanted = new(need.LeastIndex, 0, IsDiskFullFor(need) ? SnapshotOpenRequest.Compacted : 0);
        FetchedSnapshot fetched = await fetch.RunAsync(peer, wanted, cancellationToken).ConfigureAwait(false);
        return fetched with
        {
            Members = await MembersRequest.AskAsync(peer, need.GroupId, fetched.Applied.Index, context.Members, cancellationToken)
                .ConfigureAwait(false),
        };
    }

    private bool IsDiskFullFor(SnapshotNeed need) => groups.Find(need.GroupId) is { IsOutOfSpace: true };

    private async Task<FetchedSnapshot> FetchFromAnyAsync(SnapshotFetch fetch, SnapshotNeed need, CancellationToken cancellationToken)
    {
        Exception? cause = null;
        foreach (IPeer peer in context.Members.Others)
        {
            try
            {
                return await RunAsync(fetch, peer, need, cancellationToken).ConfigureAwait(false);
            }
            catch (Exception e) when (e is not SyncFailedException && !cancellationToken.IsCancellationRequested)
            {
                cause = e;
            }
        }

        throw new InvalidOperationException($"Group {need.GroupId}: no other node has a snapshot up to index {need.LeastIndex}.", cause);
    }

    [LoggerMessage(
        Level = LogLevel.Information, Message = "Group {Group} installed a snapshot at index {Index} from its leader, node {Node}")]
    private partial void LogCaughtUp(long group, long index, long node);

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
