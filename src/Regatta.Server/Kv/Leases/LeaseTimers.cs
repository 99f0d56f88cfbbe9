using Regatta.Core;

namespace Regatta.Server.Kv.Leases;

/// <summary>
/// The timers of one table's leases, for one Raft term of this node as leader and one scope (<see cref="LeaseClock.ScopeOf"/>). Times are
/// milliseconds on the table's lease clock. Only the first <see cref="Sync"/> reads all leases. Thread-safe.
/// </summary>
/// <remarks>
/// Invariant: for each stored deadline, <c>deadline - stored clock</c> is at least the time that the holder may still rely on. So a
/// renewal must clear a stored deadline before it is answered. The model is <c>tla/Leases</c>.
/// </remarks>
internal sealed partial class LeaseTimers
{
    /// <summary>After an outage, a lease lasts at least this long or its full TTL, so that its holder can reconnect.</summary>
    private const long ReconnectMs = 10_000;

    /// <summary>Extra time before a lease expires, because the client counts the TTL from when it receives the reply.</summary>
    private const long ExpiryGraceMs = 1000;

    private readonly Lock _gate = new();
    private readonly ITableReader _reader;
    private readonly TimeProvider _time;
    private readonly long _clockAtStart;
    private readonly Dictionary<long, LeaseTimer> _leases = [];

    // The leases that are not being revoked.
    private readonly SortedSet<LeaseTimer> _byDeadline = new(LeaseTimer.ByDeadline);
    private LeaseChangeTracker? _changes;
    private bool _isLoaded;
    private volatile bool _isClosed;
    private long _startedAt;
    private long? _suspendedAt;

    /// <param name="reader">Must show all entries of earlier terms.</param>
    public LeaseTimers(ITableReader reader, long term, long scope, TimeProvider time)
    {
        (_reader, Term, Scope, _time) = (reader, term, scope, time);
        LeaseClock stored = reader.ReadLeaseClock();
        _clockAtStart = _lastCheckpointAt = stored.Scope == scope ? stored.Milliseconds : 0;
        _startedAt = time.GetTimestamp();
    }

    public long Term { get; }

    public long Scope { get; }

    /// <summary>Closed timers do not follow the table, so their answers are out of date.</summary>
    public bool IsClosed => _isClosed;

    private long Now => _clockAtStart + (long)_time.GetElapsedTime(_startedAt).TotalMilliseconds;

    /// <summary>
    /// Whether renewing these leases waits for no write, as far as this reader knows. They all exist, and are too short for a checkpoint.
    /// </summary>
    public static bool NeedNoWrite(ITableReader reader, IReadOnlyList<long> ids) =>
        ids.All(id => reader.ReadLease(id) is { TtlSeconds: <= ReconnectMs / 1000 });

    /// <summary>Starts the timers of new leases, and drops those of removed leases.</summary>
    public void Sync()
    {
        lock (_gate)
        {
            if (_isClosed)
                return;
            try
            {
                if (_changes is not { IsStopped: false })
                    LoadAll();
                foreach (long id in _changes!.Take())
                    Update(id, _reader.ReadLease(id));
            }
            catch
            {
                _changes?.Stop();
                throw;
            }
        }
    }

    /// <summary>Gives the leases their full TTL, and keeps them from expiring until the result is disposed.</summary>
    public PendingRenewal BeginRenewal(IReadOnlyList<long> ids)
    {
        lock (_gate)
        {
            LeaseTimer[] renewable =
                [.. ids.Select(_leases.GetValueOrDefault).OfType<LeaseTimer>().Where(static timer => timer.IsRenewable)];
            long now = Now;
            foreach (LeaseTimer lease in renewable)
            {
                lease.PendingRenewals++;
                Restart(lease, now);
            }

            return new PendingRenewal(this, renewable) { HasAllLeases = renewable.Length == ids.Count };
        }
    }

    /// <summary>Gives the leases their full TTL. Do not answer while <see cref="MustClearDeadline"/> is true.</summary>
    public void Renew(IReadOnlyList<long> ids)
    {
        lock (_gate)
        {
            long now = Now;
            foreach (long id in ids)
            {
                if (_leases.GetValueOrDefault(id) is { IsRenewable: true } lease)
                    Restart(lease, now);
            }
        }
    }

    /// <returns>Zero for a lease that does not exist or is being revoked. For a renewal, also if it cannot be renewed.</returns>
    public TimeSpan[] GetRemaining(IReadOnlyList<long> ids, bool isRenewal)
    {
        lock (_gate)
        {
            long now = Now;
            return [.. ids.Select(id => TimeSpan.FromMilliseconds(RemainingOf(_leases.GetValueOrDefault(id), now)))];
        }

        long RemainingOf(LeaseTimer? lease, long now)
        {
            if (lease is null || lease.IsRevoking || (isRenewal && !lease.IsRenewable))
                return 0;
            return Math.Clamp(lease.Deadline - now, 1, lease.Ttl);
        }
    }

    /// <summary>Takes a period off the lease clock, which extends all leases.</summary>
    public void ExtendAll(TimeSpan pause)
    {
        lock (_gate)
            _startedAt = Math.Min(_time.GetTimestamp(), _startedAt + (long)(pause.TotalSeconds * _time.TimestampFrequency));
    }

    /// <summary>Call this while holders cannot renew their leases. The time until <see cref="Resume"/> does not count.</summary>
    public void Suspend()
    {
        lock (_gate)
            _suspendedAt ??= _time.GetTimestamp();
    }

    public void Resume()
    {
        lock (_gate)
        {
            if (_suspendedAt is not { } suspendedAt)
                return;
            _suspendedAt = null;
            ExtendAll(_time.GetElapsedTime(suspendedAt));
            long now = Now;
            foreach (LeaseTimer lease in _byDeadline.TakeWhile(lease => lease.Deadline < now + ReconnectMs).ToArray())
                GiveTimeToReconnect(lease, now);
        }
    }

    /// <summary>Returns up to <paramref name="limit"/> leases that have expired, and blocks their renewal.</summary>
    public List<LeaseTimer> TakeExpired(int limit)
    {
        List<LeaseTimer> expired = [];
        lock (_gate)
        {
            long now = Now;
            while (expired.Count < limit && _byDeadline.Min is { } lease && now >= lease.Deadline + ExpiryGraceMs)
            {
                if (lease.PendingRenewals > 0)
                {
                    GiveTimeToReconnect(lease, now);
                    continue;
                }

                Unschedule(lease);
                lease.IsRevoking = true;
                expired.Add(lease);
            }
        }

        return expired;
    }

    public void CancelRevocation(LeaseTimer lease)
    {
        lock (_gate)
        {
            lease.IsRevoking = false;
            Schedule(lease);
        }
    }

    /// <summary>Ends the store's collection of changes for these timers.</summary>
    public void Close()
    {
        lock (_gate)
        {
            _isClosed = true;
            _changes?.Stop();
        }
    }

    private void LoadAll()
    {
        _changes = _reader.TrackLeaseChanges();
        HashSet<long> removed = [.. _leases.Keys];
        foreach (TableLease lease in _reader.ReadLeases(withKeys: false))
        {
            removed.Remove(lease.Id);
            Update(lease.Id, lease);
        }

        foreach (long id in removed)
            Update(id, stored: null);
        _isLoaded = true;
    }

    private void Update(long id, TableLease? stored)
    {
        if (_leases.TryGetValue(id, out LeaseTimer? known))
        {
            // Ids can be reused, so compare the Raft index of the grant.
            if (known.GrantIndex == stored?.GrantIndex)
                return;
            Unschedule(known);
            _toClear.Remove(known);
            _leases.Remove(id);
        }

        if (stored is null)
            return;
        long now = Now;
        long saved = stored.Checkpoint.In(Scope).DeadlineMs;
        LeaseTimer lease = new(id, stored.GrantIndex, stored.TtlSeconds * 1000)
        {
            IsNew = _isLoaded,
            IsSaved = saved > 0,
            SaveAt = now + FirstSaveDelayMs,
        };
        long remaining = saved > 0 ? Math.Max(saved - _clockAtStart, ReconnectMs) : lease.Ttl;
        lease.Deadline = now + Math.Min(remaining, lease.Ttl);
        _leases.Add(id, lease);
        Schedule(lease);
    }

    private void Restart(LeaseTimer lease, long now)
    {
        if (lease.IsSaved)
            _toClear.Add(lease);
        if (lease.WasRenewed && lease.Deadline >= now + lease.Ttl)
            return;
        Unschedule(lease);
        lease.WasRenewed = true;
        lease.Deadline = Math.Max(lease.Deadline, now + lease.Ttl);
        lease.SaveAt = now + Math.Min(lease.Ttl * 2 / 3, MaxSaveDelayMs);
        Schedule(lease);
    }

    private void GiveTimeToReconnect(LeaseTimer lease, long now)
    {
        Unschedule(lease);
        lease.Deadline = Math.Max(lease.Deadline, now + Math.Min(lease.Ttl, ReconnectMs));
        Schedule(lease);
    }

    /// <summary>Call this before changing a property that decides the lease's place in a sorted set.</summary>
    private void Unschedule(LeaseTimer lease)
    {
        if (!IsKnown(lease))
            return;
        _byDeadline.Remove(lease);
        (lease.IsSaved ? _saved : _unsaved).Remove(lease);
    }

    private void Schedule(LeaseTimer lease)
    {
        if (lease.IsRevoking || !IsKnown(lease))
            return;
        _byDeadline.Add(lease);
        // A new leader gives a short lease its full TTL anyway.
        if (lease.Ttl > ReconnectMs)
            (lease.IsSaved ? _saved : _unsaved).Add(lease);
    }

    private bool IsKnown(LeaseTimer lease) => _leases.GetValueOrDefault(lease.Id) == lease;

    /// <summary>Keeps leases from expiring while their renewal waits for its answer.</summary>
    public sealed class PendingRenewal(LeaseTimers timers, LeaseTimer[] leases) : IDisposable
    {
        /// <summary>Whether all requested leases exist and can be renewed.</summary>
        public bool HasAllLeases { get; init; }

        public void Dispose()
        {
            lock (timers._gate)
            {
                foreach (LeaseTimer lease in leases)
                    lease.PendingRenewals--;
            }
        }
    }
}
