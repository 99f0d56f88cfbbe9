using System.Collections.Concurrent;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Platform;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Tables;

namespace Regatta.Server.Kv.Leases;

/// <summary>
/// Tracks the remaining time of leases and revokes those that expire. Only a table's Raft leader at the leader site does this, using its
/// monotonic clock. A new leader continues from the last checkpoint, so a lease can expire late but never early. Thread-safe.
/// </summary>
internal sealed partial class Lessor(
    ServedTables tables, WriteGate writeGate, SiteLeadership leadership, LeaseHandover handover, TableFreezes freezes,
    ServerOptions options, TimeProvider time, ILogger<Lessor> logger) : ILeaseTimeSaver
{
    /// <summary>How long a renewal waits for committed writes to be applied. Then it goes on without them, if it can.</summary>
    public static readonly TimeSpan MaxRenewalApplyWait = TimeSpan.FromMilliseconds(100);

    /// <summary>Maximum number of lease revocations proposed concurrently, so that they can share one Raft commit.</summary>
    private const int MaxConcurrentRevocations = 512;

    /// <summary>
    /// How many idle tables (those with no lease timers on this node) are checked per interval. They are checked in rotation, in case one
    /// has gained leases or this node has become its leader.
    /// </summary>
    private const int IdleTablesPerCheck = 200;

    private static readonly TimeSpan ExpiryCheckInterval = TimeSpan.FromMilliseconds(200);

    /// <summary>
    /// If a check is later than this, the process was paused or its thread pool is overloaded. Renewals that were sent in time might still
    /// be waiting as well, so the time since the previous check does not count.
    /// </summary>
    private static readonly TimeSpan MaxCheckDelay = TimeSpan.FromMilliseconds(200);

    /// <summary>How long a planned promotion waits for the times of leases to be stored. The site accepts no writes meanwhile.</summary>
    private static readonly TimeSpan MaxHandoverDelay = TimeSpan.FromSeconds(2);

    private readonly Lock _gate = new();
    private readonly ConcurrentDictionary<long, TimedTable> _timedByGroup = new();

    // For the tables with leases whose Raft leader is this node: their last state before a promotion of this site.
    private readonly ConcurrentDictionary<long, AppliedState> _seenByGroup = new();
    private readonly ConcurrentQueue<(ServedTable Table, TimedTable Timed, LeaseInheritance Inheritance)> _promoted = new();
    private int _idleTableCursor;

    /// <summary>Revokes expired leases until cancelled. A table that is waiting for a quorum does not delay other tables.</summary>
    public async Task RunAsync(CancellationToken cancellationToken)
    {
        Dictionary<long, Task> running = [];
        List<Task> inheriting = [];
        while (!cancellationToken.IsCancellationRequested)
        {
            long sleptAt = time.GetTimestamp();
            await Task.Delay(time.Align(ExpiryCheckInterval), time, cancellationToken)
                .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            if (_timedByGroup.IsEmpty && HasFewTablesAndNoLeases())
                continue;
            TimeSpan slept = time.GetElapsedTime(sleptAt);
            if (slept > ExpiryCheckInterval + MaxCheckDelay)
            {
                foreach (TimedTable timed in _timedByGroup.Values)
                    timed.Timers.ExtendAll(slept);
            }

            foreach (long groupId in running.Where(static pass => pass.Value.IsCompleted).Select(static pass => pass.Key).ToArray())
                running.Remove(groupId);
            foreach (ServedTable table in GetTablesToCheck())
            {
                if (running.ContainsKey(table.Group.GroupId))
                    continue;
                if (LogFailureAsync(table, CheckAsync(table, cancellationToken)) is { IsCompleted: false } pass)
                    running[table.Group.GroupId] = pass;
            }

            inheriting.RemoveAll(static task => task.IsCompleted);
            while (_promoted.TryDequeue(out var next))
                inheriting.Add(LogFailureAsync(next.Table, InheritAsync(next.Table, next.Timed, next.Inheritance, cancellationToken)));
        }

        await Task.WhenAll([.. running.Values, .. inheriting]);
    }

    /// <summary>Returns the remaining time of each lease. Works only on the table's Raft leader.</summary>
    /// <returns>Zero for a lease that does not exist or cannot be renewed. Null if this node is not the table's leader.</returns>
    public async Task<TimeSpan[]?> GetRemainingTtlsAsync(
        ServedTable table, IReadOnlyList<long> ids, bool renews, CancellationToken cancellationToken)
    {
        if (await GetTimersAsync(table, cancellationToken) is not { } timers)
            return null;
        if (renews)
            return await RenewAsync(table, timers, ids, cancellationToken);
        if (!(await table.Group.ReadBarrierAsync(cancellationToken)).Succeeded)
            return null;
        timers.Sync();
        return IsCurrent(table, timers) ? timers.GetRemaining(ids, isRenewal: false) : null;
    }

    public async Task SaveBeforeHandoverAsync(IEnumerable<ServedTable> outgoing, CancellationToken cancellationToken)
    {
        using TimeLimit limit = new(MaxHandoverDelay, time, cancellationToken);
        await Task.WhenAll(outgoing.Select(table => LogFailureAsync(table, SaveAsync(table, limit.Token))));
    }

    private async Task<TimeSpan[]?> RenewAsync(
        ServedTable table, LeaseTimers timers, IReadOnlyList<long> ids, CancellationToken cancellationToken)
    {
        timers.Sync();
        using LeaseTimers.PendingRenewal renewal = timers.BeginRenewal(ids);
        // Confirm the leadership: a new leader would not know of this renewal, and could expire the lease earlier than promised.
        if (!await ConfirmLeadershipAsync(table.Group, renewal.HasAllLeases, cancellationToken))
            return null;
        timers.Sync();
        if (!IsCurrent(table, timers))
            return null;
        timers.Renew(ids);
        while (timers.MustClearDeadline(ids))
        {
            using SemaphoreScope held = await timers.CheckpointLock.EnterAsync(cancellationToken);
            if (timers.MustClearDeadline(ids) && !await CheckpointAsync(table, timers, timers.TakeClearingCheckpoint(), cancellationToken))
                return null;
        }

        return timers.GetRemaining(ids, isRenewal: true);
    }

    /// <param name="hasAllLeases">If false, a committed write might grant a missing lease, so all must be applied first.</param>
    private async Task<bool> ConfirmLeadershipAsync(ITableGroup group, bool hasAllLeases, CancellationToken cancellationToken)
    {
        if (!hasAllLeases)
            return (await group.ReadBarrierAsync(cancellationToken)).Succeeded;
        using (TimeLimit applyWait = new(MaxRenewalApplyWait, time, cancellationToken))
        {
            if ((await group.ReadBarrierAsync(applyWait.Token)).Succeeded)
                return true;
        }

        return (await group.CheckLeadershipAsync(cancellationToken)).Succeeded;
    }

    private bool IsCurrent(ServedTable table, LeaseTimers timers) => IsFor(table.Group, timers) && writeGate.CanWrite(table);

    private static bool IsFor(ITableGroup group, LeaseTimers timers) =>
        !timers.IsClosed && timers.Term == group.Term && timers.Scope == group.Reader.LastApplied.GetLeaseScope();

    private bool HasFewTablesAndNoLeases() =>
        tables.Snapshot.Tables is { Count: <= IdleTablesPerCheck } all && all.All(static table => table.Group.Reader.LeaseCount == 0);

    /// <summary>Tables with lease timers on this node are always included. The others take turns, so that they cost little.</summary>
    private HashSet<ServedTable> GetTablesToCheck()
    {
        (KeyValuePair<long, TimedTable>[] timedTables, ServedTableSet served) = (_timedByGroup.ToArray(), tables.Snapshot);
        _idleTableCursor = _idleTableCursor + IdleTablesPerCheck < served.Tables.Count ? _idleTableCursor + IdleTablesPerCheck : 0;
        HashSet<ServedTable> due = new(served.Tables.Skip(_idleTableCursor).Take(IdleTablesPerCheck), ReferenceEqualityComparer.Instance);
        foreach ((long group, TimedTable timed) in timedTables)
        {
            // Timers last as long as their term and scope, because a second set would not know the checkpoints that are in flight.
            if (served.Find(timed.Incarnation) is { } table && table.Group.GroupId == group && IsFor(table.Group, timed.Timers))
                due.Add(table);
            else if (_timedByGroup.TryRemove(KeyValuePair.Create(group, timed)))
                timed.Timers.Close();
        }

        foreach ((long group, AppliedState seen) in _seenByGroup)
        {
            if (served.Find(seen.Incarnation.Number) is null)
                _seenByGroup.TryRemove(group, out _);
        }

        return due;
    }

    private async Task LogFailureAsync(ServedTable table, Task work)
    {
        try
        {
            await work;
        }
        catch (Exception e) when (e is TableClosedException or OperationCanceledException)
        {
            // The table was closed, the node is shutting down, or a handover cannot wait any longer.
        }
        catch (Exception e)
        {
            LogFailed(e, table.Name);
        }
    }

    private async Task CheckAsync(ServedTable table, CancellationToken cancellationToken)
    {
        if (table.Group.Reader.LeaseCount == 0 && !_timedByGroup.ContainsKey(table.Group.GroupId))
            return;
        RememberState(table.Group);
        while (await GetTimersAsync(table, cancellationToken) is { } timers)
        {
            timers.Sync();
            // Holders cannot renew their leases in a frozen table, and its replacement can still fail.
            if (freezes.FindOfGroup(table.Group.GroupId) is not null)
            {
                timers.Suspend();
                return;
            }

            using (await timers.CheckpointLock.EnterAsync(cancellationToken))
            {
                await CheckpointAsync(table, timers, timers.TakeClearingCheckpoint(), cancellationToken);
                await CheckpointAsync(table, timers, timers.TakeDueCheckpoint(), cancellationToken);
            }

            // A checkpoint can take seconds, in which another site might have been promoted.
            if (!IsCurrent(table, timers))
                return;
            List<LeaseTimer> expired = timers.TakeExpired(MaxConcurrentRevocations);
            bool[] revoked = await Task.WhenAll(expired.Select(lease => RevokeAsync(table, timers, lease, cancellationToken)));
            if (expired.Count < MaxConcurrentRevocations || !revoked.Contains(true))
                return;
        }
    }

    /// <returns>False if the checkpoint might not have been applied.</returns>
    private static async Task<bool> CheckpointAsync(
        ServedTable table, LeaseTimers timers, CheckpointLeasesCommand? checkpoint, CancellationToken cancellationToken)
    {
        if (checkpoint is null)
            return true;
        ProposalOutcome outcome = await table.Group.ProposeAsync(checkpoint, cancellationToken);
        timers.Complete(checkpoint, outcome);
        return outcome.Result is AcceptedResult;
    }

    private async Task<bool> RevokeAsync(ServedTable table, LeaseTimers timers, LeaseTimer lease, CancellationToken cancellationToken)
    {
        // The command carries our Raft term, so that it is ignored after a leader change. The new leader might have renewed the lease.
        RevokeLeaseCommand expiry = new(lease.Id, timers.Term, lease.GrantIndex)
        {
            Origin = new CommandOrigin(Author: "", time.GetUtcNow().ToUnixTimeMilliseconds()) { Message = "lease expired" },
        };
        bool isRevoked = (await table.Group.ProposeAsync(expiry, cancellationToken)).Result is AcceptedResult;
        if (isRevoked)
            LogEnded(table.Name, lease.Id);
        else
            timers.CancelRevocation(lease);
        return isRevoked;
    }

    /// <summary>The timers of the current Raft term. Null if this node is not the leader or the table is not writable.</summary>
    private async Task<LeaseTimers?> GetTimersAsync(ServedTable table, CancellationToken cancellationToken)
    {
        ITableGroup group = table.Group;
        long term = group.Term;
        LeaseTimers? existing = _timedByGroup.GetValueOrDefault(group.GroupId)?.Timers;
        if (!MayCountTime(table))
        {
            existing?.Suspend();
            return null;
        }

        if (existing is not null && IsCurrent(table, existing))
        {
            existing.Resume();
            return existing;
        }

        // Before starting timers, apply everything that earlier leaders committed: they might have revoked leases or cleared deadlines.
        if (!(await group.ReadBarrierAsync(cancellationToken)).Succeeded)
            return null;
        lock (_gate)
            return MayCountTime(table) && term == group.Term ? GetOrStartTimers(table, term, group.Reader.LastApplied).Timers : null;
    }

    private bool MayCountTime(ServedTable table) =>
        table.Group.LeaderNodeId == options.RaftNodeId && writeGate.CanWrite(table) && !table.IsReadOnlyForImport;

    private TimedTable GetOrStartTimers(ServedTable table, long term, AppliedState applied)
    {
        ITableGroup group = table.Group;
        TimedTable? existing = _timedByGroup.GetValueOrDefault(group.GroupId);
        if (existing is not null && (existing.Timers.Term, existing.Timers.Scope) == (term, applied.GetLeaseScope()))
            return existing;
        existing?.Timers.Close();
        LeaseTimers timers = new(group.Reader, term, applied.GetLeaseScope(), time);
        timers.Sync();
        TimedTable timed = new(table.Incarnation.Number, timers);
        // Read the state again, so that it covers the grants of all leases that the timers have loaded.
        if (_seenByGroup.TryRemove(group.GroupId, out AppliedState before) && before.Term == term
            && LeaseInheritance.Between(before, group.Reader.LastApplied) is { } inheritance)
            _promoted.Enqueue((table, timed, inheritance));
        else
            timed.Inherited.SetResult();
        _timedByGroup[group.GroupId] = timed;
        return timed;
    }

    private void RememberState(ITableGroup group)
    {
        AppliedState applied = group.Reader.LastApplied;
        bool isRaftLeader = group.LeaderNodeId == options.RaftNodeId && applied.Term == group.Term;
        // After a promotion, keep the earlier state until the timers have started.
        bool isTimed = _timedByGroup.GetValueOrDefault(group.GroupId)?.Timers.Scope == applied.GetLeaseScope();
        if (isRaftLeader && (isTimed || applied.Epoch.Site != leadership.SiteId))
            _seenByGroup[group.GroupId] = applied;
    }

    private async Task InheritAsync(ServedTable table, TimedTable timed, LeaseInheritance inheritance, CancellationToken cancellationToken)
    {
        try
        {
            foreach (long[] ids in timed.Timers.GetInherited(inheritance).Chunk(LeaseHandover.MaxLeasesPerRequest))
            {
                IReadOnlyList<long>? remaining =
                    await handover.FetchAsync(table, inheritance.FormerScope, inheritance.After.Epoch, ids, cancellationToken);
                if (remaining is null)
                    return;
                timed.Timers.Inherit(inheritance, ids, remaining);
            }
        }
        finally
        {
            timed.Inherited.SetResult();
        }
    }

    private async Task SaveAsync(ServedTable table, CancellationToken cancellationToken)
    {
        ITableGroup group = table.Group;
        long term = group.Term;
        bool wasPromoted = group.Reader.Epoch.Site == leadership.SiteId;
        if (!wasPromoted || group.Reader.LeaseCount == 0)
            return;
        // This site might have led so briefly that the timers have not started.
        if (!(await group.ReadBarrierAsync(cancellationToken)).Succeeded)
            return;
        TimedTable timed;
        lock (_gate)
        {
            if (group.LeaderNodeId != options.RaftNodeId || term != group.Term || table.IsReadOnlyForImport)
                return;
            // Never store a deadline in the successor's scope: a snapshot could carry it there, past the renewals.
            AppliedState applied = group.Reader.LastApplied;
            if (applied.Epoch.Site != leadership.SiteId)
                return;
            timed = GetOrStartTimers(table, term, applied);
        }

        await timed.Inherited.Task.WaitAsync(cancellationToken);
        LeaseTimers timers = timed.Timers;
        using SemaphoreScope held = await timers.CheckpointLock.EnterAsync(cancellationToken);
        while ((timers.TakeClearingCheckpoint() ?? timers.TakeFinalCheckpoint()) is { } checkpoint)
        {
            if (!await CheckpointAsync(table, timers, checkpoint, cancellationToken))
                return;
        }
    }

    [LoggerMessage(LogLevel.Error, "Lease expiry failed for table {Table}. The node tries again")]
    private partial void LogFailed(Exception e, string table);

    [LoggerMessage(LogLevel.Debug, "Lease {Lease:x} of table {Table} has ended")]
    private partial void LogEnded(string table, long lease);

    private sealed record TimedTable(long Incarnation, LeaseTimers Timers)
    {
        /// <summary>Completes when the timers expect no more times from a former leader site.</summary>
        public TaskCompletionSource Inherited { get; } = new(TaskCreationOptions.RunContinuationsAsynchronously);
    }
}
