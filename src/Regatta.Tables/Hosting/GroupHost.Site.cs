using System.Collections.Concurrent;
using System.Runtime.ExceptionServices;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.RaftLog;
using Regatta.Storage;
using Regatta.Transport;

namespace Regatta.Tables;

/// <summary>Opens groups, and restarts them: to install a snapshot of another node, or because their consensus has failed.</summary>
public sealed partial class GroupHost : ISiteGroups
{
    private static readonly TimeSpan TransferTime = TimeSpan.FromSeconds(3);

    private readonly ConcurrentDictionary<long, Task> _catchingUp = new();
    private readonly SemaphoreSlim _fetches;

    TableGroup? ISiteGroups.Find(long groupId) => _slots.TryGetValue(groupId, out GroupSlot? slot) ? slot.Group?.Current : null;

    ReadOnlyMemory<byte> ISiteGroups.TellMembers(long groupId, ReadOnlyMemory<byte> request)
    {
        TableGroup group = ((ISiteGroups)this).Find(groupId) ?? throw new IOException($"group {groupId} does not run on this node");
        // First: the members may be newer than that.
        long commit = group.Entries.Commit;
        return MembersRequest.Answer(request, Membership.MembersFor(group), commit);
    }

    void ISiteGroups.Leave(long toldBy) => Membership.Leave(toldBy);

    Task<ReadOnlyMemory<byte>> ISiteGroups.ChangeNodesAsync(ReadOnlyMemory<byte> request, CancellationToken cancellationToken) => Membership.HandleAsync(request, cancellationToken);

    SiteDisks ISiteGroups.Disks => _context.Disks;

    INodeConsensus? ISiteGroups.Consensus => _context.Consensus;

    /// <param name="staged">As <see cref="SnapshotOpenRequest.Staged"/>.</param>
    private SnapshotOrigin? Origin(long groupId, UInt128 staged)
    {
        if (!_slots.TryGetValue(groupId, out GroupSlot? slot) || slot is not { Group: { } group, State: { } state })
            return null;
        if (staged == 0)
            return new SnapshotOrigin(state.Checkpoint, () => state.Store.Applied, () => group.Term);
        if (state.PathOfStaged(staged) is not { } directory)
            return null;
        AppliedState applied = TableStore.ReadFlushed(directory);
        return new SnapshotOrigin(target => DurableFile.LinkFiles(directory, target), () => applied, () => applied.Term);
    }

    /// <summary>
    /// Transfers the leadership of all groups that this node leads, in parallel and within a time limit, so that slow nodes cannot delay a
    /// stop.
    /// </summary>
    private async Task TransferLeadershipAsync()
    {
        if (_context.Members.IsAlone || _context.FailStop.Cause is not null)
            return;
        using CancellationTokenSource limit = new(TransferTime, _context.Time);
        try
        {
            await Task.WhenAll(_slots.Values.Select(slot => slot.Group?.Current.TransferLeadershipAsync(_context.Disks.Successors, limit.Token) ?? Task.CompletedTask)).ConfigureAwait(false);
        }
        catch (OperationCanceledException)
        {
            LogTransferIncomplete(TransferTime.TotalSeconds);
        }
    }

    private async Task<TableGroup> OpenGroupAsync(GroupSlot slot, GroupSpec spec, CancellationToken cancellationToken)
    {
        bool isLost = _directory.Identity.State == NodeState.Recovering && !_directory.States(spec.GroupId).Holds(StateOf(spec.GroupId) ?? TableStates.First);
        if (isLost && _network is not null)
        {
            // This may wait for other nodes without a limit. It must end when the host closes or the disk fails.
            using CancellationTokenSource any = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken, _stopping.Token, _context.FailStop.Token);
            try
            {
                await _network.Recovery.RunAsync(spec, () => Membership.Begins(spec.GroupId), any.Token).ConfigureAwait(false);
            }
            catch (OperationCanceledException) when (_context.FailStop.Cause is { } cause)
            {
                throw new IOException(cause);
            }
        }

        GroupMembers? first = StateOf(spec.GroupId) is null ? Membership.FirstOf(spec.GroupId) : null;
        slot.State = StoredGroupState.Open(spec, _directory, StateOf(spec.GroupId), _environment, _options.Changelog, () => _context.Disk.Level != DiskLevel.Normal);
        slot.Spec = spec;
        return await TableGroup.StartAsync(spec, _context, slot.State, isCompared: isLost, first).ConfigureAwait(false);
    }

    /// <summary>The name of the table's state; null: the log does not know the group.</summary>
    private UInt128? StateOf(long groupId) => _context.Log.ReadHardState(groupId)?.State;

    private void NeedSnapshot(SnapshotNeed need)
    {
        // The leader repeats this with every AppendEntries. One fetch is enough.
        if (_stopping.IsCancellationRequested || !_slots.TryGetValue(need.GroupId, out GroupSlot? slot))
            return;
        // A staged snapshot is being fetched already. If that fails, the group asks again.
        if (need.LeaderNodeId == 0 && _staging.ContainsKey(need.GroupId))
            return;
        if (need.LeaderNodeId == 0 && _context.Members.IsAlone)
        {
            _context.FailStop.Trigger(
                $"Table '{slot.Spec?.Name}' (group {need.GroupId}): the snapshot that log entry {need.LeastIndex} installs is missing from "
                    + $"{Path.Combine(_directory.TablesPath, $"{need.GroupId}")}, and no other node has it. Put it back, or start the node with an empty data "
                    + "directory: it then fetches all tables from the leader site.");
            return;
        }

        TaskCompletionSource done = new(TaskCreationOptions.RunContinuationsAsynchronously);
        if (_catchingUp.TryAdd(need.GroupId, done.Task))
            // Not on the log's thread, which may have called this: fetching begins with work on files.
            _ = Task.Run(() => CatchUpAsync(slot, need, done));
    }

    private async Task CatchUpAsync(GroupSlot slot, SnapshotNeed need, TaskCompletionSource done)
    {
        using CancellationTokenSource ending = CancellationTokenSource.CreateLinkedTokenSource(_stopping.Token, slot.Dropped.Token);
        try
        {
            FetchedSnapshot fetched = await FetchAsync(slot, need, ending.Token).ConfigureAwait(false);
            if (need.IsOtherHistory)
            {
                await ReplaceHistoryAsync(slot, need, fetched, ending.Token).ConfigureAwait(false);
            }
            else
            {
                await RestartAsync(
                    slot,
                    _ =>
                    {
                        SnapshotInstall.Run(slot.State!, _context.Log, fetched, replaced: null);
                        // A missing staged snapshot may have come from any node, not only from the leader.
                        return need.LeaderNodeId != 0;
                    }).ConfigureAwait(false);
                LogCaughtUp(need.GroupId, fetched.Applied.Index, need.LeaderNodeId);
            }
        }
        catch (OperationCanceledException) when (ending.IsCancellationRequested)
        {
            // The host is closing, or the table is deleted.
        }
        catch (Exception e)
        {
            // The next attempt continues this fetch; the leader triggers it.
            StopIfUnsynced(e);
            LogNotCaughtUp(e, need.GroupId, need.LeaderNodeId);
        }
        finally
        {
            _catchingUp.TryRemove(need.GroupId, out _);
            done.SetResult();
        }
    }

    /// <summary>
    /// Entries that this node acknowledged may be committed because of that, so the leader's state must contain them. After BarrierTimeout
    /// any state is accepted: a leader that has no quorum without this node would never commit them.
    /// </summary>
    private SnapshotNeed BeginOtherHistory(GroupSlot slot, SnapshotNeed need)
    {
        // An earlier fetch may contain the history that is to be replaced.
        if (slot.OtherHistorySince is null)
            SnapshotPaths.OfLeader(_directory, need.GroupId).Remove();
        long since = slot.OtherHistorySince ??= _context.Time.GetTimestamp();
        return _context.Time.GetElapsedTime(since) < _context.Options.BarrierTimeout ? need : need with { LeastIndex = 0 };
    }

    /// <summary>Replaces a state that differs from the leader's history by the leader's, and moves it to quarantine.</summary>
    private async Task ReplaceHistoryAsync(GroupSlot slot, SnapshotNeed need, FetchedSnapshot fetched, CancellationToken cancellationToken)
    {
        if (slot.State?.Store is not { } former || _context.Members.Peer(need.LeaderNodeId) is not { } leader)
            return;
        ReplacedHistory replaced;
        using (TimeLimit limit = new(_context.Options.BarrierTimeout, _context.Time, cancellationToken))
        {
            long first = await HistoryFork.FindAsync(former, need.GroupId, leader, limit.Token).ConfigureAwait(false);
            replaced = new ReplacedHistory(slot.Spec!.Name, first, former.Revision, need.LeaderNodeId, _context.Time.GetUtcNow());
        }

        bool isReplaced = false;
        await RestartAsync(
            slot,
            group =>
            {
                // The group has stopped, so the answer cannot change any more. During the fetch this node may have become the leader, or
                // follow another one.
                isReplaced = group.DiffersFrom(need.LeaderNodeId);
                if (!isReplaced)
                {
                    fetched.Paths.Remove();
                    return group.Withheld is null;
                }

                SnapshotInstall.Run(slot.State!, _context.Log, fetched, replaced);
                slot.State!.Quarantine();
                return true;
            }).ConfigureAwait(false);
        slot.OtherHistorySince = null;
        if (!isReplaced)
            return;
        if (replaced.HasLostRevisions)
            LogRevisionsLost(replaced.Table, need.GroupId, replaced.FirstRevision, replaced.LastRevision, need.LeaderNodeId, _directory.QuarantineRoot);
        else
            LogHistoryReplaced(replaced.Table, need.GroupId, need.LeaderNodeId, _directory.QuarantineRoot);
    }

    private async Task<FetchedSnapshot> FetchAsync(GroupSlot slot, SnapshotNeed need, CancellationToken cancellationToken)
    {
        await _fetches.WaitAsync(cancellationToken).ConfigureAwait(false);
        try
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
        finally
        {
            _fetches.Release();
        }
    }

    private async Task<FetchedSnapshot> FetchOneAsync(GroupSlot slot, SnapshotNeed need, CancellationToken cancellationToken)
    {
        GroupSpec spec = slot.Spec ?? throw new InvalidOperationException($"Group {need.GroupId} was never started.");
        if (need.IsOtherHistory)
            need = BeginOtherHistory(slot, need);
        SnapshotFetch fetch = new(
            SnapshotPaths.OfLeader(_directory, need.GroupId), need.GroupId, spec.Incarnation, FetchOptions, _context.Time, _context.Loggers.CreateLogger<SnapshotFetch>());
        if (need.LeaderNodeId == 0)
            return await FetchFromAnyAsync(fetch, need, cancellationToken).ConfigureAwait(false);
        IPeer leader = _context.Members.Peer(need.LeaderNodeId) ?? throw new InvalidOperationException($"Group {need.GroupId} cannot fetch from itself.");
        return await RunAsync(fetch, leader, need, cancellationToken).ConfigureAwait(false);
    }

    private async Task<FetchedSnapshot> RunAsync(SnapshotFetch fetch, IPeer peer, SnapshotNeed need, CancellationToken cancellationToken)
    {
        FetchedSnapshot fetched = await fetch.RunAsync(peer, new SnapshotOpenRequest(need.LeastIndex), cancellationToken).ConfigureAwait(false);
        return fetched with { Members = await MembersRequest.AskAsync(peer, need.GroupId, fetched.Applied.Index, _context.Members, cancellationToken).ConfigureAwait(false) };
    }

    private async Task<FetchedSnapshot> FetchFromAnyAsync(SnapshotFetch fetch, SnapshotNeed need, CancellationToken cancellationToken)
    {
        Exception? cause = null;
        foreach (IPeer peer in _context.Members.Others)
        {
            try
            {
                return await RunAsync(fetch, peer, need, cancellationToken).ConfigureAwait(false);
            }
            catch (Exception e) when (!cancellationToken.IsCancellationRequested)
            {
                cause = e;
            }
        }

        throw new InvalidOperationException($"Group {need.GroupId}: no other node has a snapshot up to index {need.LeastIndex}.", cause);
    }

    /// <summary>
    /// After a failed sync the node must stop. A retry would find complete files and sync them without an error, although data may be lost.
    /// </summary>
    private void StopIfUnsynced(Exception cause)
    {
        if (cause is SyncFailedException)
            _context.FailStop.Trigger(cause.Message);
    }

    /// <summary>Restarts a group whose consensus has failed in the background. Its state is intact.</summary>
    private async Task RestartGroupAsync(GroupSlot slot)
    {
        try
        {
            await RestartAsync(slot, static group => group.Withheld is null).ConfigureAwait(false);
            LogRestarted(slot.Spec!.Name, slot.Spec.GroupId);
        }
        catch (Exception e)
        {
            _context.FailStop.Trigger($"Table '{slot.Spec?.Name}' (group {slot.Spec?.GroupId}) failed and could not be restarted: {e.Message}");
        }
    }

    /// <summary>
    /// Stops the group, runs <paramref name="change"/>, and starts the group again, also if the change has failed. Reads continue meanwhile. Does
    /// nothing if the group was dropped.
    /// </summary>
    /// <param name="change">Receives the stopped group. Returns whether its state is known to be part of a leader's history.</param>
    private async Task RestartAsync(GroupSlot slot, Func<TableGroup, bool> change)
    {
        Exception? refused = null;
        await slot.Lock.WaitAsync(CancellationToken.None).ConfigureAwait(false);
        try
        {
            if (slot.Group is not { } group || _context.FailStop.Cause is not null || Volatile.Read(ref _disposed) != 0)
                return;
            TableGroup stopped = group.Current;
            await group.SwapAsync(
                async () =>
                {
                    bool isCompared = false;
                    try
                    {
                        isCompared = change(stopped);
                    }
                    catch (Exception e)
                    {
                        refused = e;
                    }

                    return await TableGroup.StartAsync(slot.Spec!, _context, slot.State!, isCompared).ConfigureAwait(false);
                },
                // Without this group the node would serve only a part of its tables.
                e => _context.FailStop.Trigger($"Group {slot.Spec?.GroupId} could not be started again: {(refused ?? e).Message}")).ConfigureAwait(false);
            AbortIfFailed(group);
            LeaderChanged?.Invoke(group.GroupId);
        }
        finally
        {
            slot.Lock.Release();
        }

        if (refused is not null)
            ExceptionDispatchInfo.Throw(refused);
    }

    [LoggerMessage(Level = LogLevel.Information, Message = "Group {Group} installed a snapshot at index {Index} from its leader, node {Node}")]
    private partial void LogCaughtUp(long group, long index, long node);

    [LoggerMessage(Level = LogLevel.Error, Message = "Table {Table} (group {Group}) lost revisions {First} to {Last}, because older copies of data directories were restored on a majority of the nodes. This node "
        + "now has the state of node {Node}; its former state is kept in {Directory}")]
    private partial void LogRevisionsLost(string table, long group, long first, long last, long node, string directory);

    [LoggerMessage(Level = LogLevel.Warning, Message = "Table {Table} (group {Group}) was replaced by the state of node {Node}; its former state is kept in {Directory}")]
    private partial void LogHistoryReplaced(string table, long group, long node, string directory);

    [LoggerMessage(Level = LogLevel.Warning, Message = "Group {Group} could not fetch a snapshot from its leader, node {Node}. The node tries again")]
    private partial void LogNotCaughtUp(Exception cause, long group, long node);

    [LoggerMessage(Level = LogLevel.Warning, Message = "Not all leaderships could be transferred within {Seconds} s. The other nodes elect leaders after the election timeout")]
    private partial void LogTransferIncomplete(double seconds);

    [LoggerMessage(Level = LogLevel.Error, Message = "Table {Table} (group {Group}) had failed and has been restarted")]
    private partial void LogRestarted(string table, long group);
}
