using System.Collections.Concurrent;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Platform;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Server.Sites;
using Regatta.Tables;

namespace Regatta.Server.Kv.Leases;

/// <summary>
/// Tracks the remaining time of leases and revokes those that expire. Only a table's Raft leader at the leader site does this, using its
/// monotonic clock. A new leader resets every lease to its full TTL, so a lease can expire late but never early. Thread-safe.
/// </summary>
internal sealed partial class Lessor(
    ServedTables tables, WriteGate writeGate, ServerOptions options, TimeProvider time, ILogger<Lessor> logger)
{
    /// <summary>Maximum number of lease revocations proposed concurrently, so that they can share one Raft commit.</summary>
    private const int MaxConcurrentRevocations = 512;

    /// <summary>
    /// How many idle tables (those with no lease timers on this node) are checked per interval. They are checked in rotation, in case one
    /// has gained leases or this node has become its leader.
    /// </summary>
    private const int IdleTablesPerCheck = 200;

    private static readonly TimeSpan ExpiryCheckInterval = TimeSpan.FromMilliseconds(200);

    /// <summary>
    /// If the process was paused for longer than this, all leases are extended, because renewals that were sent in time might still be
    /// unread.
    /// </summary>
    private static readonly TimeSpan ProcessPauseThreshold = TimeSpan.FromSeconds(1);

    /// <summary>Extra time before a lease expires, because the client counts the TTL from when it receives the reply.</summary>
    private static readonly TimeSpan ExpiryGracePeriod = TimeSpan.FromSeconds(1);

    private readonly ConcurrentDictionary<long, LeaseTimers> _timersByGroup = new();
    private int _idleTableCursor;

    /// <summary>Revokes expired leases until cancelled. A table that is waiting for a quorum does not delay other tables.</summary>
    public async Task RunAsync(CancellationToken cancellationToken)
    {
        Dictionary<long, Task> running = [];
        while (!cancellationToken.IsCancellationRequested)
        {
            long sleptAt = time.GetTimestamp();
            await Task.Delay(time.Align(ExpiryCheckInterval), time, cancellationToken)
                .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            if (_timersByGroup.IsEmpty && HasFewTablesAndNoLeases())
                continue;
            if (time.GetElapsedTime(sleptAt) is var slept && slept > ProcessPauseThreshold)
            {
                foreach (LeaseTimers timers in _timersByGroup.Values)
                    timers.ExtendAll(slept);
            }

            foreach (long groupId in running.Where(static pass => pass.Value.IsCompleted).Select(static pass => pass.Key).ToArray())
                running.Remove(groupId);
            foreach (ServedTable table in GetTablesToCheck())
            {
                if (!running.ContainsKey(table.Group.GroupId) && ExpireAsync(table, cancellationToken) is { IsCompleted: false } pass)
                    running[table.Group.GroupId] = pass;
            }
        }

        await Task.WhenAll(running.Values);
    }

    /// <summary>Returns the remaining time of each lease. Works only on the table's Raft leader.</summary>
    /// <returns>Zero for a lease that does not exist or cannot be renewed. Null if this node is not the table's leader.</returns>
    public async Task<TimeSpan[]?> GetRemainingTtlsAsync(
        ServedTable table, IEnumerable<long> ids, bool renews, CancellationToken cancellationToken)
    {
        long requestedAt = time.GetTimestamp();
        if (await GetTimersAsync(table, cancellationToken) is not { } timers)
            return null;
        // Confirm the leadership: a new leader would not know of this renewal, and could expire the lease earlier than promised.
        if (!(await table.Group.ReadBarrierAsync(cancellationToken)).Succeeded || timers.Term != table.Group.Term)
            return null;
        timers.Sync(table.Group.Reader);
        return [.. ids.Select(id => timers.GetRemaining(id, renews ? requestedAt : null))];
    }

    private bool HasFewTablesAndNoLeases() =>
        tables.Snapshot.Tables is { Count: <= IdleTablesPerCheck } all && all.All(static table => table.Group.Reader.LeaseChangeCount == 0);

    /// <summary>Tables with lease timers on this node are always included. The others take turns, so that they cost little.</summary>
    private HashSet<ServedTable> GetTablesToCheck()
    {
        (KeyValuePair<long, LeaseTimers>[] timed, ServedTableSet served) = (_timersByGroup.ToArray(), tables.Snapshot);
        _idleTableCursor = _idleTableCursor + IdleTablesPerCheck < served.Tables.Count ? _idleTableCursor + IdleTablesPerCheck : 0;
        HashSet<ServedTable> due = new(served.Tables.Skip(_idleTableCursor).Take(IdleTablesPerCheck), ReferenceEqualityComparer.Instance);
        foreach ((long group, LeaseTimers timers) in timed)
        {
            if (served.Find(timers.Incarnation) is { } table && table.Group.GroupId == group)
                due.Add(table);
            else
                _timersByGroup.TryRemove(group, out _);
        }

        return due;
    }

    private async Task ExpireAsync(ServedTable table, CancellationToken cancellationToken)
    {
        try
        {
            if (table.Group.Reader.LeaseChangeCount == 0 || await GetTimersAsync(table, cancellationToken) is not { } timers)
                return;
            timers.Sync(table.Group.Reader);
            foreach ((long Id, long Granted)[] expired in timers.TakeExpired(ExpiryGracePeriod).Chunk(MaxConcurrentRevocations))
                await Task.WhenAll(expired.Select(lease => RevokeAsync(table, timers, lease.Id, lease.Granted, cancellationToken)));
        }
        catch (Exception e) when (e is TableClosedException or OperationCanceledException)
        {
            // The table was closed, or the node is shutting down.
        }
        catch (Exception e)
        {
            LogFailed(e, table.Name);
        }
    }

    private async Task RevokeAsync(ServedTable table, LeaseTimers timers, long id, long grantIndex, CancellationToken cancellationToken)
    {
        // The command carries our Raft term, so that it is ignored after a leader change. A new leader resets the lease to its full TTL, so
        // the lease would no longer be expired.
        RevokeLeaseCommand expiry = new(id, timers.Term, grantIndex)
        {
            Origin = new CommandOrigin(Author: "", time.GetUtcNow().ToUnixTimeMilliseconds()) { Message = "lease expired" },
        };
        ProposalOutcome outcome = await table.Group.ProposeAsync(expiry, cancellationToken);
        if (outcome.Result is AcceptedResult)
            LogEnded(table.Name, id);
        else
            timers.CancelRevocation(id);
    }

    /// <summary>The timers of the current Raft term. Null if this node is not the leader or the table is not writable.</summary>
    private async Task<LeaseTimers?> GetTimersAsync(ServedTable table, CancellationToken cancellationToken)
    {
        ITableGroup group = table.Group;
        if (group.LeaderNodeId != options.RaftNodeId || !writeGate.CanWrite(table) || table.IsReadOnlyForImport)
        {
            _timersByGroup.TryRemove(group.GroupId, out _);
            return null;
        }

        if (_timersByGroup.TryGetValue(group.GroupId, out LeaseTimers? existing) && existing.Term == group.Term)
            return existing;
        // Before starting timers, apply everything that earlier leaders committed, because they might have revoked leases.
        long term = group.Term;
        if (!(await group.ReadBarrierAsync(cancellationToken)).Succeeded || term != group.Term)
            return null;
        LeaseTimers timers = new(table.Incarnation.Number, term, time);
        return _timersByGroup.AddOrUpdate(group.GroupId, timers, (_, current) => current.Term >= term ? current : timers);
    }

    [LoggerMessage(LogLevel.Error, "Lease expiry failed for table {Table}. The node tries again")]
    private partial void LogFailed(Exception e, string table);

    [LoggerMessage(LogLevel.Debug, "Lease {Lease:x} of table {Table} has ended")]
    private partial void LogEnded(string table, long lease);

    /// <summary>The expiry timers of one table's leases, valid for one Raft term of this node as leader. Thread-safe.</summary>
    private sealed class LeaseTimers(long incarnation, long term, TimeProvider time)
    {
        private readonly Lock _gate = new();
        private readonly Dictionary<long, LeaseTimer> _leases = [];
        private long _syncedChangeCount;

        public long Incarnation => incarnation;

        public long Term => term;

        /// <summary>The timers of new leases start now.</summary>
        public void Sync(ITableReader reader)
        {
            lock (_gate)
            {
                long changes = reader.LeaseChangeCount;
                if (changes == _syncedChangeCount)
                    return;
                long now = time.GetTimestamp();
                Dictionary<long, TableLease> stored = reader.ReadLeases(withKeys: false).ToDictionary(static lease => lease.Id);
                foreach (TableLease lease in stored.Values)
                {
                    // Ids can be reused, so also compare the Raft index of the grant.
                    if (!_leases.TryGetValue(lease.Id, out LeaseTimer existing) || existing.GrantIndex != lease.GrantIndex)
                        _leases[lease.Id] =
                            new LeaseTimer(lease.GrantIndex, TimeSpan.FromSeconds(lease.TtlSeconds), now, IsRevoking: false);
                }

                foreach (long removedId in _leases.Keys.Where(id => !stored.ContainsKey(id)).ToArray())
                    _leases.Remove(removedId);
                _syncedChangeCount = changes;
            }
        }

        /// <param name="renewedAt">The timestamp from which to restart the lease's TTL, or null to leave the lease unchanged.</param>
        /// <returns>Zero if the lease does not exist, is being revoked, or cannot be renewed.</returns>
        public TimeSpan GetRemaining(long id, long? renewedAt)
        {
            lock (_gate)
            {
                if (!_leases.TryGetValue(id, out LeaseTimer lease) || lease.IsRevoking)
                    return TimeSpan.Zero;
                // Refuse to renew a lease that was granted before a history break. This makes its holder notice the break. It also ensures
                // that the lease expires if its revocation was among the lost writes.
                if (renewedAt is not null && lease.GrantIndex == TableLease.GrantedBeforeBreak)
                    return TimeSpan.Zero;
                if (renewedAt is { } startedAt && startedAt > lease.StartedAt)
                    _leases[id] = lease = lease with { StartedAt = startedAt };
                return lease.Ttl - time.GetElapsedTime(lease.StartedAt) is var remaining && remaining > TimeSpan.Zero
                    ? remaining
                    : TimeSpan.FromMilliseconds(1);
            }
        }

        public void ExtendAll(TimeSpan pause)
        {
            lock (_gate)
            {
                foreach ((long id, LeaseTimer lease) in _leases.ToArray())
                    _leases[id] = lease with { StartedAt = lease.StartedAt + (long)(pause.TotalSeconds * time.TimestampFrequency) };
            }
        }

        /// <summary>Returns the leases that expired at least <paramref name="gracePeriod"/> ago, and blocks their renewal.</summary>
        public (long Id, long Granted)[] TakeExpired(TimeSpan gracePeriod)
        {
            lock (_gate)
            {
                long[] expired = [.. _leases
                    .Where(lease => !lease.Value.IsRevoking && time.GetElapsedTime(lease.Value.StartedAt) >= lease.Value.Ttl + gracePeriod)
                    .Select(static lease => lease.Key)];
                foreach (long id in expired)
                    _leases[id] = _leases[id] with { IsRevoking = true };
                return [.. expired.Select(id => (id, _leases[id].GrantIndex))];
            }
        }

        public void CancelRevocation(long id)
        {
            lock (_gate)
            {
                if (_leases.TryGetValue(id, out LeaseTimer lease))
                    _leases[id] = lease with { IsRevoking = false };
            }
        }
    }

    /// <param name="GrantIndex">The index of the Raft entry that granted the lease; it distinguishes leases that reuse an id.</param>
    /// <param name="StartedAt">When the TTL last started to run, as a timestamp of the monotonic clock.</param>
    private readonly record struct LeaseTimer(long GrantIndex, TimeSpan Ttl, long StartedAt, bool IsRevoking);
}
