using System.Diagnostics.CodeAnalysis;
using Regatta.Protocol.Channels;
using Regatta.Tables;

namespace Regatta.Server.Calls;

/// <summary>Instances are pooled, and owned by one call at a time.</summary>
/// <remarks>
/// The token is cancelled shortly before the client's deadline, so that the error still reaches the client. If the client set no deadline,
/// the node's default applies. The token is also cancelled as soon as the client disconnects.
/// </remarks>
internal sealed class CallDeadline : IDisposable
{
    // A call expires early, by a margin, so that its error reaches the client before the client's own deadline. This works if a network
    // round trip takes less than the margin. The margin is a fifth of the remaining time, up to MaxExpiryMargin, so that even a short
    // deadline leaves most of the time for the work.
    private const int EarlyExpiryDivisor = 5;
    private static readonly TimeSpan MaxExpiryMargin = TimeSpan.FromMilliseconds(500);
    private static readonly TimeSpan MaxTimerDelay = TimeSpan.FromMilliseconds(uint.MaxValue - 1);

    // Upper bound on how early a timer can fire.
    private static readonly TimeSpan TimerTolerance = TimeSpan.FromMilliseconds(50);

    private readonly CallDeadlinePool _pool;

    // We cancel this source from our own timer instead of giving it a timeout. A source with a timeout cannot be reused with a custom
    // TimeProvider, because TryReset fails.
    [SuppressMessage("Usage", "CA2213", Justification = "It owns nothing, and a late timer may still cancel it.")]
    private readonly CancellationTokenSource _cancellation = new();
    private readonly ITimer _expiryTimer;
    private (long Timestamp, TimeSpan Allowed) _startAndTimeout;
    private CancellationTokenRegistration _callerRegistration;
    private volatile bool _isCancelledByCaller;

    internal CallDeadline(CallDeadlinePool pool)
    {
        _pool = pool;
        _expiryTimer = pool.Time.CreateTimer(
            static source => ((CancellationTokenSource)source!).Cancel(), _cancellation, Timeout.InfiniteTimeSpan,
            Timeout.InfiniteTimeSpan);
    }

    public CancellationToken Token => _cancellation.Token;

    /// <summary>The time at which the token is cancelled. Requests to other nodes for this call must complete before then.</summary>
    public DateTime ExpiresAt { get; private set; } = DateTime.MaxValue;

    /// <summary>Whether the client cancelled the call or disconnected before the deadline.</summary>
    public bool IsCancelledByCaller => _isCancelledByCaller;

    /// <summary>Creates the error for a call that was cancelled or ran past its deadline.</summary>
    public ServerException ExpiredError(string outcomeMessage, WriteOutcome outcome = WriteOutcome.Unknown)
    {
        if (_isCancelledByCaller)
            return new ServerException(ErrorKind.Cancelled, "the call was cancelled: " + outcomeMessage, outcome);
        return new ServerException(ErrorKind.DeadlineExceeded, "the deadline passed: " + outcomeMessage, outcome);
    }

    /// <summary>
    /// Creates the error for a call that timed out waiting for data to reach this node. The kind is Unavailable, because another node might
    /// have the data.
    /// </summary>
    public ServerException NotArrivedError(string missing)
    {
        if (_isCancelledByCaller)
            return ExpiredError(missing);
        return new ServerException(ErrorKind.Unavailable, missing + "; the missing data did not arrive within the deadline");
    }

    /// <summary>Fails the call now if it would wait for the group in vain, so that the client has time to try another node.</summary>
    public void ThrowIfStalled(ITableGroup group)
    {
        if (_pool.GetStallError(group) is { } error)
            throw error.ToException();
    }

    public void Dispose()
    {
        // Disposing the registration waits for its callback to finish, so the callback cannot cancel the next call that uses this pooled
        // object.
        _callerRegistration.Dispose();
        _callerRegistration = default;
        _expiryTimer.Change(Timeout.InfiniteTimeSpan, Timeout.InfiniteTimeSpan);
        // Do not return this object to the pool if its timer was due: the timer's callback might still be queued.
        if (_pool.Time.GetElapsedTime(_startAndTimeout.Timestamp) + TimerTolerance >= _startAndTimeout.Allowed || !_cancellation.TryReset()
            || !_pool.TryReturn(this))
            _expiryTimer.Dispose();
    }

    internal void Start(Call call, DateTime deadline, DateTime now, TimeSpan defaultTimeout)
    {
        CancellationToken callerToken = call.IsCleaningUp ? default : call.Cancellation;
        if (callerToken.CanBeCanceled)
            _callerRegistration = callerToken.UnsafeRegister(static state => ((CallDeadline)state!).OnCallerCancelled(), this);
        TimeSpan timeout = deadline == DateTime.MaxValue ? defaultTimeout : SubtractMargin(deadline - now);
        (ExpiresAt, _startAndTimeout) = (now + timeout, (_pool.Time.GetTimestamp(), timeout));
        if (timeout <= TimeSpan.Zero)
            _cancellation.Cancel();
        else if (timeout < MaxTimerDelay)
            _expiryTimer.Change(timeout, Timeout.InfiniteTimeSpan);
    }

    internal void Start(DateTime expiresAt, CancellationToken stopping)
    {
        _callerRegistration = stopping.UnsafeRegister(static state => ((CallDeadline)state!).OnCallerCancelled(), this);
        ExpiresAt = expiresAt;
    }

    private static TimeSpan SubtractMargin(TimeSpan remaining) =>
        remaining - (remaining / EarlyExpiryDivisor < MaxExpiryMargin ? remaining / EarlyExpiryDivisor : MaxExpiryMargin);

    private void OnCallerCancelled()
    {
        if (_cancellation.IsCancellationRequested)
            return;
        _isCancelledByCaller = true;
        _cancellation.Cancel();
    }
}
