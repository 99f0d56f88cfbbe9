using System.Diagnostics.CodeAnalysis;
using Regatta.Protocol.Channels;

namespace Regatta.Server.Calls;

/// <summary>
/// The deadline of one call. The token is cancelled shortly before the client's deadline (or the node's default one), so that the client
/// still receives an answer, and at once when the client disconnects. Pooled; owned by one call at a time.
/// </summary>
internal sealed class CallDeadline : IDisposable
{
    // The margin before the client's deadline. The client counts from sending the request, the node from receiving it, and the answer needs
    // time, too: the client gets the answer if a round trip takes less than the margin. With short deadlines a fifth of the time leaves the
    // most for the work.
    private const int MarginDivisor = 5;
    private static readonly TimeSpan LargestMargin = TimeSpan.FromMilliseconds(500);
    private static readonly TimeSpan LongestTimer = TimeSpan.FromMilliseconds(uint.MaxValue - 1);

    // Upper bound on how early a timer can fire.
    private static readonly TimeSpan TimerError = TimeSpan.FromMilliseconds(50);

    private readonly CallDeadlines _pool;

    // Without a timer of its own: TryReset fails with the timers of any clock but the system's.
    [SuppressMessage("Usage", "CA2213", Justification = "It owns nothing, and a late timer may still cancel it.")]
    private readonly CancellationTokenSource _source = new();
    private readonly ITimer _timer;
    private (long Timestamp, TimeSpan Allowed) _started;
    private CancellationTokenRegistration _caller;
    private volatile bool _callerIsGone;

    internal CallDeadline(CallDeadlines pool)
    {
        _pool = pool;
        _timer = pool.Time.CreateTimer(
            static source => ((CancellationTokenSource)source!).Cancel(), _source, Timeout.InfiniteTimeSpan, Timeout.InfiniteTimeSpan);
    }

    public CancellationToken Token => _source.Token;

    /// <summary>When the token is cancelled. Requests to other nodes for this call must be answered before.</summary>
    public DateTime Until { get; private set; } = DateTime.MaxValue;

    /// <summary>The client cancelled or its connection broke, before the deadline.</summary>
    public bool CallerIsGone => _callerIsGone;

    /// <summary>The error of a call that was cut short.</summary>
    /// <param name="fate">The outcome of the request, as a message.</param>
    /// <param name="outcome">The same for programs.</param>
    public ServerException Expired(string fate, WriteOutcome outcome = WriteOutcome.Unknown) => _callerIsGone
        ? new ServerException(ErrorKind.Cancelled, "the call was cancelled: " + fate, outcome)
        : new ServerException(ErrorKind.DeadlineExceeded, "the deadline passed: " + fate, outcome);

    /// <summary>The error of a call that has waited in vain for a state of this node. Another node may have it.</summary>
    public ServerException NotArrived(string missing) =>
        _callerIsGone ? Expired(missing) : new ServerException(ErrorKind.Unavailable, missing + "; it did not arrive within the deadline");

    public void Dispose()
    {
        // Waits for running callbacks, so that none affects the next owner.
        _caller.Dispose();
        _caller = default;
        _timer.Change(Timeout.InfiniteTimeSpan, Timeout.InfiniteTimeSpan);
        // A timer that was due may still have its callback queued.
        if (_pool.Time.GetElapsedTime(_started.Timestamp) + TimerError >= _started.Allowed || !_source.TryReset() || !_pool.TryReturn(this))
            _timer.Dispose();
    }

    internal void Start(Call call, DateTime now, TimeSpan defaultDeadline)
    {
        CancellationToken caller = call.IsCleaningUp ? default : call.Cancellation;
        if (caller.CanBeCanceled)
            _caller = caller.UnsafeRegister(static state => ((CallDeadline)state!).OnCallerGone(), this);
        TimeSpan allowed = call.IsCleaningUp || call.Deadline == DateTime.MaxValue ? defaultDeadline : LessMargin(call.Deadline - now);
        (Until, _started) = (now + allowed, (_pool.Time.GetTimestamp(), allowed));
        if (allowed <= TimeSpan.Zero)
            _source.Cancel();
        else if (allowed < LongestTimer)
            _timer.Change(allowed, Timeout.InfiniteTimeSpan);
    }

    internal void Start(CancellationToken stopping)
    {
        _caller = stopping.UnsafeRegister(static state => ((CallDeadline)state!).OnCallerGone(), this);
        Until = DateTime.MaxValue;
    }

    private static TimeSpan LessMargin(TimeSpan remaining) =>
        remaining - (remaining / MarginDivisor < LargestMargin ? remaining / MarginDivisor : LargestMargin);

    private void OnCallerGone()
    {
        if (_source.IsCancellationRequested)
            return;
        _callerIsGone = true;
        _source.Cancel();
    }
}
