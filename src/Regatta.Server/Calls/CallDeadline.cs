using System.Diagnostics.CodeAnalysis;
using Regatta.Protocol.Channels;
using Regatta.Tables;

namespace Regatta.Server.Calls;

/// <summary>
/// Provides the cancellation token that enforces a call's deadline. Instances are pooled, and owned by one call at a time.
/// </summary>
/// <remarks>
/// The token is cancelled shortly before the client's deadline, so that the error still reaches the client. If the client set no deadline,
/// the node's default applies. The token is also cancelled as soon as the client disconnects.
/// </remarks>
internal sealed class CallDeadline : IDisposable
{
    // A call expires early, by a margin, so that its error reaches the client before the client's own deadline. This works if a network
    // round trip takes less than the margin. The margin is a fifth of the remaining time, up to LargestMargin, so that even a short
    // deadline leaves most of the time for the work.
    private const int MarginDivisor = 5;
    private static readonly TimeSpan LargestMargin = TimeSpan.FromMilliseconds(500);
    private static readonly TimeSpan LongestTimer = TimeSpan.FromMilliseconds(uint.MaxValue - 1);

    // Upper bound on how early a timer can fire.
    private static readonly TimeSpan TimerError = TimeSpan.FromMilliseconds(50);

    private readonly CallDeadlines _pool;

    // We cancel this source from our own timer instead of giving it a timeout. A source with a timeout cannot be reused with a custom
    // TimeProvider, because TryReset fails.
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

    /// <summary>The time at which the token is cancelled. Requests to other nodes for this call must complete before then.</summary>
    public DateTime Until { get; private set; } = DateTime.MaxValue;

    /// <summary>Whether the client cancelled the call or disconnected before the deadline.</summary>
    public bool CallerIsGone => _callerIsGone;

    /// <summary>Creates the error for a call that was cancelled or ran past its deadline.</summary>
    /// <param name="fate">The outcome of the request, as a message.</param>
    /// <param name="outcome">The outcome of the request in machine-readable form.</param>
    public ServerException Expired(string fate, WriteOutcome outcome = WriteOutcome.Unknown) => _callerIsGone
        ? new ServerException(ErrorKind.Cancelled, "the call was cancelled: " + fate, outcome)
        : new ServerException(ErrorKind.DeadlineExceeded, "the deadline passed: " + fate, outcome);

    /// <summary>
    /// Creates the error for a call that timed out waiting for data to reach this node. The kind is Unavailable, because another node might
    /// have the data.
    /// </summary>
    public ServerException NotArrived(string missing) => _callerIsGone
        ? Expired(missing)
        : new ServerException(ErrorKind.Unavailable, missing + "; the missing data did not arrive within the deadline");

    /// <summary>Fails the call now if it would wait for the group in vain, so that the client has time to try another node.</summary>
    public void ThrowIfStalled(ITableGroup group)
    {
        if (_pool.Obstacle(group) is { } obstacle)
            throw obstacle.ToException();
    }

    public void Dispose()
    {
        // Disposing the registration waits for its callback to finish, so the callback cannot cancel the next call that uses this pooled
        // object.
        _caller.Dispose();
        _caller = default;
        _timer.Change(Timeout.InfiniteTimeSpan, Timeout.InfiniteTimeSpan);
        // Do not return this object to the pool if its timer was due: the timer's callback might still be queued.
        if (_pool.Time.GetElapsedTime(_started.Timestamp) + TimerError >= _started.Allowed || !_source.TryReset() || !_pool.TryReturn(this))
            _timer.Dispose();
    }

    internal void Start(Call call, DateTime until, DateTime now, TimeSpan defaultDeadline)
    {
        CancellationToken caller = call.IsCleaningUp ? default : call.Cancellation;
        if (caller.CanBeCanceled)
            _caller = caller.UnsafeRegister(static state => ((CallDeadline)state!).OnCallerGone(), this);
        TimeSpan allowed = until == DateTime.MaxValue ? defaultDeadline : LessMargin(until - now);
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
