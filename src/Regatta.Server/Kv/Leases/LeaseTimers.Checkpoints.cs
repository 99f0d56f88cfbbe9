using Regatta.Core;
using Regatta.RaftLog;
using Regatta.Tables;

namespace Regatta.Server.Kv.Leases;

// This part decides what the next checkpoint holds. See docs/design/consensus.md#lease-checkpoints.
internal sealed partial class LeaseTimers
{
    /// <summary>Keeps a checkpoint below 64 KiB, so that it needs no large share of the Raft log.</summary>
    private const int MaxLeasesPerCheckpoint = 2048;

    /// <summary>When the deadline of a lease is stored that this leader has not renewed.</summary>
    private const long FirstSaveDelayMs = 2000;

    /// <summary>
    /// The deadline of a renewed lease is stored after two thirds of its TTL, or after this time. A holder that renews more often than that
    /// causes no write.
    /// </summary>
    private const long MaxSaveDelayMs = 300_000;

    // The clock is stored whenever a sixteenth of the shortest stored time has passed, within these bounds. A new leader loses that much.
    private const long MinCheckpointIntervalMs = 1000;
    private const long MaxCheckpointIntervalMs = 60_000;
    private const long CheckpointsPerRemainingTime = 16;

    private readonly SortedSet<LeaseTimer> _unsaved = new(LeaseTimer.BySaveAt);
    private readonly SortedSet<LeaseTimer> _saved = new(LeaseTimer.ByDeadline);

    // The leases whose stored deadline is out of date.
    private readonly HashSet<LeaseTimer> _toClear = [];
    private long _lastCheckpointAt;
    private bool _hasBacklog;

    /// <summary>Hold this from taking a checkpoint until <see cref="Complete"/>, so that checkpoints reach the log in order.</summary>
    public SemaphoreSlim CheckpointLock { get; } = new(1);

    public bool MustClearDeadline(IReadOnlyList<long> ids)
    {
        lock (_gate)
            return _toClear.Count > 0 && ids.Any(id => _leases.GetValueOrDefault(id) is { } lease && _toClear.Contains(lease));
    }

    /// <summary>Returns a checkpoint that clears outdated deadlines, or null if there are none.</summary>
    public CheckpointLeasesCommand? TakeClearingCheckpoint()
    {
        lock (_gate)
        {
            if (_toClear.Count == 0)
                return null;
            return CreateCheckpoint(
                _toClear.Take(MaxLeasesPerCheckpoint).Select(static lease => new LeaseDeadline(lease.Id, lease.GrantIndex, DeadlineMs: 0)));
        }
    }

    /// <summary>Returns a checkpoint that stores the clock and the deadlines that are due, or null if none is due.</summary>
    public CheckpointLeasesCommand? TakeDueCheckpoint()
    {
        lock (_gate)
        {
            long now = Now;
            if (now - _lastCheckpointAt < MinCheckpointIntervalMs && !_hasBacklog)
                return null;
            List<LeaseDeadline> deadlines = TakeDueDeadlines(now);
            return deadlines.Count > 0 || IsClockDue(now) ? CreateCheckpoint(deadlines) : null;
        }
    }

    /// <summary>Returns a checkpoint with the deadlines that are due, however recent the last one is. Null if there are none.</summary>
    public CheckpointLeasesCommand? TakeFinalCheckpoint()
    {
        lock (_gate)
        {
            List<LeaseDeadline> deadlines = TakeDueDeadlines(Now);
            return deadlines.Count > 0 ? CreateCheckpoint(deadlines) : null;
        }
    }

    /// <summary>Records the outcome of a checkpoint.</summary>
    public void Complete(CheckpointLeasesCommand checkpoint, ProposalOutcome outcome)
    {
        bool isApplied = outcome.Result is AcceptedResult;
        lock (_gate)
        {
            foreach ((long id, long grantIndex, long deadline) in checkpoint.Deadlines)
            {
                if (!_leases.TryGetValue(id, out LeaseTimer? lease) || lease.GrantIndex != grantIndex)
                    continue;
                bool isCleared = deadline == 0 ? isApplied : outcome.Failure == GroupFailure.DiskFull;
                if (isCleared)
                {
                    _toClear.Remove(lease);
                    SetSaved(lease, isSaved: false);
                }
                else if (!isApplied)
                {
                    // The log might hold the deadline or not. Clear it, and then store it again.
                    _toClear.Add(lease);
                }
            }
        }
    }

    /// <summary>Returns the leases that the table had when it entered this scope.</summary>
    public long[] GetInherited(LeaseInheritance inheritance)
    {
        lock (_gate)
            return [.. _byDeadline.Where(lease => lease.Ttl > ReconnectMs && inheritance.Covers(lease)).Select(static lease => lease.Id)];
    }

    /// <summary>Shortens leases to the time that they had left at the former leader site, unless they were renewed since.</summary>
    /// <param name="remaining">For each id, the time in milliseconds. 0 leaves the lease unchanged.</param>
    public void Inherit(LeaseInheritance inheritance, IEnumerable<long> ids, IEnumerable<long> remaining)
    {
        lock (_gate)
        {
            long now = Now;
            foreach ((long id, long left) in ids.Zip(remaining))
            {
                if (left <= 0 || _leases.GetValueOrDefault(id) is not { WasRenewed: false } lease || !inheritance.Covers(lease))
                    continue;
                Unschedule(lease);
                lease.Deadline = now + Math.Min(lease.Deadline - now, Math.Max(left, ReconnectMs));
                lease.SaveAt = now;
                Schedule(lease);
                if (lease.IsSaved)
                    _toClear.Add(lease);
            }
        }
    }

    private List<LeaseDeadline> TakeDueDeadlines(long now)
    {
        List<LeaseDeadline> deadlines = [];
        while (deadlines.Count < MaxLeasesPerCheckpoint && _unsaved.Min is { } lease && lease.SaveAt <= now)
        {
            SetSaved(lease, isSaved: true);
            deadlines.Add(new LeaseDeadline(lease.Id, lease.GrantIndex, lease.Deadline));
        }

        _hasBacklog = deadlines.Count == MaxLeasesPerCheckpoint;
        return deadlines;
    }

    private bool IsClockDue(long now)
    {
        if (_saved.Min is not { } first)
            return false;
        long interval = Math.Min((first.Deadline - now) / CheckpointsPerRemainingTime, MaxCheckpointIntervalMs);
        // A new leader stores the clock after 1, 2, 4, ... seconds, so that about half of even a short term counts.
        long storedInThisTerm = _lastCheckpointAt - _clockAtStart;
        return now - _lastCheckpointAt >= Math.Min(interval, storedInThisTerm);
    }

    private void SetSaved(LeaseTimer lease, bool isSaved)
    {
        Unschedule(lease);
        lease.IsSaved = isSaved;
        Schedule(lease);
    }

    private CheckpointLeasesCommand CreateCheckpoint(IEnumerable<LeaseDeadline> deadlines)
    {
        _lastCheckpointAt = Now;
        return new CheckpointLeasesCommand(Term, new LeaseClock(Scope, _lastCheckpointAt), [.. deadlines]);
    }
}
