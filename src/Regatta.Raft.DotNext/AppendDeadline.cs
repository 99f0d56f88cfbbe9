using Regatta.RaftLog.Engines;
using Regatta.Transport;

namespace Regatta.Raft.DotNext;

/// <summary>
/// Times out a leader's requests to one follower. A request may take up to <see cref="GroupOptions.AppendTimeout"/>, but is cancelled
/// sooner if the follower sends nothing at all for the maximum election timeout.
/// </summary>
/// <remarks>
/// The object is reusable, to avoid allocating a token source and a timer per request. Call <see cref="Begin"/> before each request and
/// <see cref="TryStopForReuse"/> after it, from one thread at a time.
/// </remarks>
internal sealed class AppendDeadline : IDisposable
{
    private readonly Lock _gate = new();
    private readonly CancellationTokenSource _cancellation = new();
    private readonly IPeer _peer;
    private readonly GroupOptions _options;
    private readonly TimeProvider _time;
    private readonly ITimer _timeoutTimer;
    private CancellationTokenRegistration _callerRegistration;
    private long _startedAt;
    private bool _isRequestInFlight;
    private bool _isTimerArmed;

    public AppendDeadline(IPeer peer, GroupOptions options, TimeProvider time)
    {
        (_peer, _options, _time) = (peer, options, time);
        _timeoutTimer = time.CreateTimer(
            static state => ((AppendDeadline)state!).CheckTimeout(), this, Timeout.InfiniteTimeSpan, Timeout.InfiniteTimeSpan);
    }

    /// <param name="token">The caller's token, which also cancels the returned token.</param>
    /// <returns>A token that is cancelled when the request times out.</returns>
    public CancellationToken Begin(CancellationToken token)
    {
        lock (_gate)
        {
            (_isRequestInFlight, _startedAt) = (true, _time.GetTimestamp());
            // A timer left running by the previous request needs no reset. It fires early, and then re-arms itself for the remaining time.
            if (!_isTimerArmed)
                Arm(GetIdleTimeout(_options));
        }

        _callerRegistration = token.UnsafeRegister(static source => ((CancellationTokenSource)source!).Cancel(), _cancellation);
        return _cancellation.Token;
    }

    /// <returns>True if this object can be reused; false if the request timed out or was cancelled.</returns>
    public bool TryStopForReuse()
    {
        _callerRegistration.Dispose();
        lock (_gate)
        {
            _isRequestInFlight = false;
            return !_cancellation.IsCancellationRequested;
        }
    }

    public void Dispose()
    {
        lock (_gate)
            _isRequestInFlight = false;
        _timeoutTimer.Dispose();
        _cancellation.Dispose();
    }

    /// <summary>How long to wait for a member that sends nothing at all.</summary>
    public static TimeSpan GetIdleTimeout(GroupOptions options) => options.MaxElectionTimeout;

    private void CheckTimeout()
    {
        lock (_gate)
        {
            _isTimerArmed = false;
            if (!_isRequestInFlight)
                return;
            TimeSpan elapsed = _time.GetElapsedTime(_startedAt);
            TimeSpan idleTime = _peer.TimeSinceLastMessage < elapsed ? _peer.TimeSinceLastMessage : elapsed;
            TimeSpan remaining = GetIdleTimeout(_options) - idleTime;
            if (_options.AppendTimeout - elapsed < remaining)
                remaining = _options.AppendTimeout - elapsed;
            if (remaining > TimeSpan.Zero)
                Arm(remaining);
            else
                _ = _cancellation.CancelAsync(); // Marks the token as cancelled now, but runs its callbacks later, outside the lock.
        }
    }

    private void Arm(TimeSpan remaining) => _isTimerArmed = _timeoutTimer.Change(remaining, Timeout.InfiniteTimeSpan);
}
