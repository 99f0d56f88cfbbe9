using Regatta.Raft.Loop;

namespace Regatta.Tables;

/// <summary>
/// Shares a node's Raft log between the tables that it leads (G14). A table's first few bytes in flight pass at once. More need room
/// in a <see cref="LatencyWindow"/>, from their proposal until their table begins to apply them. So a flood waits here, where others can
/// overtake it, and not in the log. Thread-safe.
/// </summary>
/// <remarks>Waiting tables get equal bytes, by start-time fair queueing. See docs/design/limits.md#isolation-between-tables.</remarks>
internal sealed class LogAdmission(TimeProvider time)
{
    private const long MaxWindowBytes = 64 << 20;

    // A table that cannot commit or apply must not block the others.
    private static readonly TimeSpan MaxHoldTime = TimeSpan.FromSeconds(1);

    private readonly Lock _gate = new();
    private readonly LatencyWindow _window = new(time, slack: TimeSpan.FromMilliseconds(25), MaxWindowBytes);
    private readonly PriorityQueue<Request, long> _requestsByStart = new();
    private readonly LinkedList<LogGrant> _grants = [];
    private ITimer? _expiryTimer;
    private long _grantedBytes;

    // No grant is given for this long after _pausedAt.
    private TimeSpan _pause;
    private long _pausedAt = time.GetTimestamp();

    // The start of the latest grant, on a scale of bytes. A table that was idle starts here.
    private long _virtualTime;

    private TimeSpan PauseLeft => _pause - time.GetElapsedTime(_pausedAt);

    /// <summary>Returns a grant, or null if the table must wait for its callback. A table makes one request at a time.</summary>
    /// <param name="minBytes">At least the size of the table's next write. One that exceeds the window is granted alone.</param>
    /// <param name="maxBytes">How much the table could use.</param>
    public LogGrant? Acquire(LogShare table, long minBytes, long maxBytes)
    {
        lock (_gate)
        {
            Request request = new(table, minBytes, Math.Max(minBytes, maxBytes), Start: Math.Max(_virtualTime, table.Finish));
            if (_requestsByStart.Count == 0 && Fits(request))
                return Grant(request);
            _requestsByStart.Enqueue(request, request.Start);
            ScheduleExpiry();
            return null;
        }
    }

    /// <summary>
    /// Charges a table's latest grant with the bytes that its entry has. They can be more than was granted, if the turn has meanwhile
    /// passed to a larger write.
    /// </summary>
    public void Settle(LogShare table, LogGrant grant, long usedBytes)
    {
        lock (_gate)
        {
            if (grant.Node.List is null)
                return;
            long unusedBytes = grant.Bytes - usedBytes;
            grant.Bytes -= unusedBytes;
            grant.BytesInFlight -= unusedBytes;
            _grantedBytes -= unusedBytes;
            table.Finish -= unusedBytes;
        }
    }

    /// <summary>Records that an entry was committed, to size the window.</summary>
    /// <param name="grant">Null for a small entry.</param>
    public void RecordCommitted(LogGrant? grant, long proposedAt)
    {
        lock (_gate)
        {
            long now = time.GetTimestamp();
            _window.RecordArrival(grant?.Bytes ?? 0, grant?.BytesInFlight ?? 0, proposedAt, now);
            if (grant is not { IsOneWrite: true } || grant.Bytes <= _window.LimitBytes)
                return;
            // The window cannot shrink below one write. So leave the log to the others for as long as that write has overrun its time.
            TimeSpan overrun = time.GetElapsedTime(proposedAt, now) - _window.TargetDelay;
            _pause = overrun < MaxHoldTime ? overrun : MaxHoldTime;
            _pausedAt = now;
        }
    }

    /// <summary>Call with no lock held. Releasing again has no effect.</summary>
    public void Release(LogGrant? grant)
    {
        if (grant is null)
            return;
        lock (_gate)
            Remove(grant);
        GrantWaiting();
    }

    private void Remove(LogGrant grant)
    {
        if (grant.Node.List is null)
            return;
        _grants.Remove(grant.Node);
        _grantedBytes -= grant.Bytes;
    }

    private bool Fits(Request request)
    {
        if (PauseLeft > TimeSpan.Zero)
            return false;
        return _grantedBytes == 0 || _grantedBytes + request.MinBytes <= _window.LimitBytes;
    }

    private LogGrant Grant(Request request)
    {
        long bytes = Math.Clamp(_window.LimitBytes - _grantedBytes, request.MinBytes, request.MaxBytes);
        _grantedBytes += bytes;
        _virtualTime = request.Start;
        request.Table.Finish = request.Start + bytes;
        LogGrant grant = new(bytes, _grantedBytes, time.GetTimestamp()) { IsOneWrite = bytes == request.MinBytes };
        _grants.AddLast(grant.Node);
        return grant;
    }

    private void GrantWaiting()
    {
        while (TakeNextGrant() is (LogShare table, LogGrant grant))
        {
            if (table.TryAccept(grant))
                continue;
            lock (_gate)
                Remove(grant);
        }
    }

    private (LogShare Table, LogGrant Grant)? TakeNextGrant()
    {
        lock (_gate)
        {
            while (_grants.First?.Value is { } oldest && time.GetElapsedTime(oldest.GrantedAt) >= MaxHoldTime)
                Remove(oldest);

            if (!_requestsByStart.TryPeek(out Request next, out _))
                return null;
            if (Fits(next))
                return (next.Table, Grant(_requestsByStart.Dequeue()));
            ScheduleExpiry();
            return null;
        }
    }

    /// <summary>Makes sure that the waiting tables are looked at again, even if no grant is released.</summary>
    private void ScheduleExpiry()
    {
        TimeSpan wait = PauseLeft;
        if (wait <= TimeSpan.Zero && _grants.First?.Value is { } oldest)
            wait = MaxHoldTime - time.GetElapsedTime(oldest.GrantedAt);
        // Timers count whole milliseconds, and a delay of 0 would spin.
        TimeSpan delay = TimeSpan.FromMilliseconds(Math.Max(1, Math.Ceiling(wait.TotalMilliseconds)));
        _expiryTimer ??= time.CreateTimer(_ => GrantWaiting(), null, Timeout.InfiniteTimeSpan, Timeout.InfiniteTimeSpan);
        _expiryTimer.Change(delay, Timeout.InfiniteTimeSpan);
    }

    private readonly record struct Request(LogShare Table, long MinBytes, long MaxBytes, long Start);
}

/// <summary>One table's account with the <see cref="LogAdmission"/>.</summary>
/// <param name="tryAccept">Gets the grant that the table waited for, with no lock held. Returns false if it is not needed.</param>
internal sealed class LogShare(Func<LogGrant, bool> tryAccept)
{
    /// <summary>Where the table's latest grant ends, on the admission's scale of bytes. Guarded by the admission's lock.</summary>
    public long Finish { get; set; }

    public bool TryAccept(LogGrant grant) => tryAccept(grant);
}

/// <summary>The permission to propose one entry.</summary>
/// <param name="bytesInFlight">The bytes of all grants at that time, including this one.</param>
internal sealed class LogGrant(long bytes, long bytesInFlight, long grantedAt)
{
    public long Bytes { get; set; } = bytes;

    public long BytesInFlight { get; set; } = bytesInFlight;

    public long GrantedAt => grantedAt;

    public bool IsOneWrite { get; init; }

    /// <summary>In the admission's list until the grant is released or has expired.</summary>
    public LinkedListNode<LogGrant> Node => field ??= new(this);
}
