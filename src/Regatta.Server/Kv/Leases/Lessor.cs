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
    private const int RevocationsAtOnce = 512;

    /// <summary>
    /// How many idle tables (those with no lease timers on this node) are checked per interval. They are checked in rotation, in case one
    /// has gained leases or this node has become its leader.
    /// </summary>
    private const int TablesPerInterval = 200;

    private static readonly TimeSpan Interval = TimeSpan.FromMilliseconds(200);

    /// <summary>
    /// If the process was paused for longer than this, all leases are extended, because renewals that were sent in time might still be
    /// unread.
    /// </summary>
    private static readonly TimeSpan MaxPause = TimeSpan.FromSeconds(1);

    /// <summary>Extra time before a lease expires, because the client counts the TTL from when it receives the reply.</summary>
    private static readonly TimeSpan Slack = TimeSpan.FromSeconds(1);

    private readonly ConcurrentDictionary<long, TableTimes> _tables = new();
    private int _turn;

    /// <summary>Revokes expired leases until cancelled. A table that is waiting for a quorum does not delay other tables.</summary>
    public async Task RunAsync(CancellationToken cancellationToken)
    {
        Dictionary<long, Task> running = [];
        while (!cancellationToken.IsCancellationRequested)
        {
            long before = time.GetTimestamp();
            await Task.Delay(time.Align(Interval), time, cancellationToken).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            if (_tables.IsEmpty && HasFewTablesWithoutLeases())
                continue;
            if (time.GetElapsedTime(before) is var slept && slept > MaxPause)
            {
                foreach (TableTimes times in _tables.Values)
                    times.Extend(slept);
            }

            foreach (long done in running.Where(static pass => pass.Value.IsCompleted).Select(static pass => pass.Key).ToArray())
                running.Remove(done);
            foreach (ServedTable table in TablesDue())
            {
                if (!running.ContainsKey(table.Group.GroupId) && ExpireAsync(table, cancellationToken) is { IsCompleted: false } pass)
                    running[table.Group.GroupId] = pass;
            }
        }

        await Task.WhenAll(running.Values);
    }

    /// <summary>Returns the remaining time of each lease. Works only on the table's Raft leader.</summary>
    /// <param name="renews">Whether to reset the leases to their full TTL first.</param>
    /// <returns>
    /// One duration per lease, which is zero if the lease does not exist or cannot be renewed. Null if this node is not the table's leader.
    /// </returns>
    public async Task<TimeSpan[]?> LeftAsync(ServedTable table, IEnumerable<long> ids, bool renews, CancellationToken cancellationToken)
    {
        long asked = time.GetTimestamp();
        if (await OfAsync(table, cancellationToken) is not { } times)
            return null;
        // Confirm the leadership: a new leader would not know of this renewal, and could expire the lease earlier than promised.
        if (!(await table.Group.ReadBarrierAsync(cancellationToken)).Succeeded || times.Term != table.Group.Term)
            return null;
        times.Follow(table.Group.Reader);
        return [.. ids.Select(id => times.Left(id, renews ? asked : null))];
    }

    private bool HasFewTablesWithoutLeases() =>
        tables.Snapshot.Tables is { Count: <= TablesPerInterval } all && all.All(static table => table.Group.Reader.LeaseChanges == 0);

    /// <summary>
    /// Returns the tables to check for expired leases now. Tables with lease timers on this node are always included. The others take
    /// turns, so that idle tables cost little.
    /// </summary>
    private HashSet<ServedTable> TablesDue()
    {
        (KeyValuePair<long, TableTimes>[] timed, TableSnapshot served) = (_tables.ToArray(), tables.Snapshot);
        _turn = _turn + TablesPerInterval < served.Tables.Count ? _turn + TablesPerInterval : 0;
        HashSet<ServedTable> due = new(served.Tables.Skip(_turn).Take(TablesPerInterval), ReferenceEqualityComparer.Instance);
        foreach ((long group, TableTimes times) in timed)
        {
            if (served.Find(times.Incarnation) is { } table && table.Group.GroupId == group)
                due.Add(table);
            else
                _tables.TryRemove(group, out _);
        }

        return due;
    }

    /// <summary>Revokes the expired leases of a table.</summary>
    private async Task ExpireAsync(ServedTable table, CancellationToken cancellationToken)
    {
        try
        {
            if (table.Group.Reader.LeaseChanges == 0 || await OfAsync(table, cancellationToken) is not { } times)
                return;
            times.Follow(table.Group.Reader);
            foreach ((long Id, long Granted)[] ended in times.TakeEnded(Slack).Chunk(RevocationsAtOnce))
                await Task.WhenAll(ended.Select(lease => RevokeAsync(table, times, lease.Id, lease.Granted, cancellationToken)));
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

    private async Task RevokeAsync(ServedTable table, TableTimes times, long id, long granted, CancellationToken cancellationToken)
    {
        // The command carries our Raft term, so that it is ignored after a leader change. A new leader resets the lease to its full TTL, so
        // the lease would no longer be expired.
        RevokeLeaseCommand expiry = new(id, times.Term, granted)
        {
            Origin = new CommandOrigin(Author: "", time.GetUtcNow().ToUnixTimeMilliseconds()) { Message = "lease expired" },
        };
        ProposalOutcome outcome = await table.Group.ProposeAsync(expiry, cancellationToken);
        if (outcome.Result is AcceptedResult)
            LogEnded(table.Name, id);
        else
            times.GiveBack(id);
    }

    /// <summary>
    /// Returns the table's lease timers for the current Raft term. Null if this node is not the leader or the table is not writable.
    /// </summary>
    private async Task<TableTimes?> OfAsync(ServedTable table, CancellationToken cancellationToken)
    {
        ITableGroup group = table.Group;
        if (group.LeaderNodeId != options.RaftNodeId || !writeGate.CanWrite(table) || table.IsReadOnly)
        {
            _tables.TryRemove(group.GroupId, out _);
            return null;
        }

        if (_tables.TryGetValue(group.GroupId, out TableTimes? known) && known.Term == group.Term)
            return known;
        // Before starting timers, apply everything that earlier leaders committed, because they might have revoked leases.
        long term = group.Term;
        if (!(await group.ReadBarrierAsync(cancellationToken)).Succeeded || term != group.Term)
            return null;
        TableTimes fresh = new(table.Incarnation.Number, term, time);
        return _tables.AddOrUpdate(group.GroupId, fresh, (_, present) => present.Term >= term ? present : fresh);
    }

    [LoggerMessage(LogLevel.Error, "Lease expiry failed for table {Table}. The node tries again")]
    private partial void LogFailed(Exception e, string table);

    [LoggerMessage(LogLevel.Debug, "Lease {Lease:x} of table {Table} has ended")]
    private partial void LogEnded(string table, long lease);

    /// <summary>The expiry timers of one table's leases, valid for one Raft term of this node as leader. Thread-safe.</summary>
    private sealed class TableTimes(long incarnation, long term, TimeProvider time)
    {
        private readonly Lock _gate = new();
        private readonly Dictionary<long, LeaseTime> _leases = [];
        private long _seen;

        public long Incarnation => incarnation;

        public long Term => term;

        /// <summary>Synchronizes the timers with the table's leases. The timers of new leases start now.</summary>
        public void Follow(ITableReader reader)
        {
            lock (_gate)
            {
                long changes = reader.LeaseChanges;
                if (changes == _seen)
                    return;
                long now = time.GetTimestamp();
                Dictionary<long, TableLease> stored = reader.ReadLeases(withKeys: false).ToDictionary(static lease => lease.Id);
                foreach (TableLease lease in stored.Values)
                {
                    // Start a timer for each new lease. Ids can be reused, so also compare Granted, the Raft index of the grant.
                    if (!_leases.TryGetValue(lease.Id, out LeaseTime known) || known.Granted != lease.Granted)
                        _leases[lease.Id] = new LeaseTime(lease.Granted, TimeSpan.FromSeconds(lease.Ttl), now, IsEnding: false);
                }

                foreach (long gone in _leases.Keys.Where(id => !stored.ContainsKey(id)).ToArray())
                    _leases.Remove(gone);
                _seen = changes;
            }
        }

        /// <summary>Returns a lease's remaining time, optionally renewing the lease first.</summary>
        /// <param name="renewed">The timestamp from which to restart the lease's TTL, or null to leave the lease unchanged.</param>
        /// <returns>Zero if the lease does not exist, is being revoked, or cannot be renewed.</returns>
        public TimeSpan Left(long id, long? renewed)
        {
            lock (_gate)
            {
                if (!_leases.TryGetValue(id, out LeaseTime lease) || lease.IsEnding)
                    return TimeSpan.Zero;
                // Refuse to renew a lease that was granted before a history break. This makes its holder notice the break. It also ensures
                // that the lease expires if its revocation was among the lost writes.
                if (renewed is not null && lease.Granted == TableLease.BeforeBreak)
                    return TimeSpan.Zero;
                if (renewed is { } began && began > lease.Began)
                    _leases[id] = lease = lease with { Began = began };
                return lease.Ttl - time.GetElapsedTime(lease.Began) is var left && left > TimeSpan.Zero
                    ? left
                    : TimeSpan.FromMilliseconds(1);
            }
        }

        /// <summary>Postpones the expiry of every lease by <c>lost</c>, the time for which the process was paused.</summary>
        public void Extend(TimeSpan lost)
        {
            lock (_gate)
            {
                foreach ((long id, LeaseTime lease) in _leases.ToArray())
                    _leases[id] = lease with { Began = lease.Began + (long)(lost.TotalSeconds * time.TimestampFrequency) };
            }
        }

        /// <summary>Returns the leases that expired at least <paramref name="slack"/> ago, and blocks their renewal.</summary>
        public (long Id, long Granted)[] TakeEnded(TimeSpan slack)
        {
            lock (_gate)
            {
                long[] ended = [.. _leases
                    .Where(lease => !lease.Value.IsEnding && time.GetElapsedTime(lease.Value.Began) >= lease.Value.Ttl + slack)
                    .Select(static lease => lease.Key)];
                foreach (long id in ended)
                    _leases[id] = _leases[id] with { IsEnding = true };
                return [.. ended.Select(id => (id, _leases[id].Granted))];
            }
        }

        /// <summary>Makes a lease renewable again after an attempt to revoke it has failed. This undoes <see cref="TakeEnded"/>.</summary>
        public void GiveBack(long id)
        {
            lock (_gate)
            {
                if (_leases.TryGetValue(id, out LeaseTime lease))
                    _leases[id] = lease with { IsEnding = false };
            }
        }
    }

    /// <summary>The timer of one lease: its TTL, when it was last started, and whether the lease is being revoked.</summary>
    /// <param name="Granted">The index of the Raft entry that granted the lease; it distinguishes leases that reuse an id.</param>
    /// <param name="Began">When the TTL last started to run, as a timestamp of the monotonic clock.</param>
    private readonly record struct LeaseTime(long Granted, TimeSpan Ttl, long Began, bool IsEnding);
}
