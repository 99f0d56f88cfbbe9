using Regatta.RaftLog.Engines;
using Regatta.Transport;

namespace Regatta.Raft.DotNext;

/// <summary>
/// Times out a leader's requests to one follower. A request may take up to <see cref="GroupOptions.AppendTimeout"/>, but is cancelled
/// sooner if the follower sends nothing at all for the maximum election timeout.
/// </summary>
/// <remarks>
/// The object is reusable, to avoid allocating a token source and a timer per request. Call <see cref="Begin"/> before each request and
/// <see cref="TryEnd"/> after it, from one thread at a time.
/// </remarks>
internal sealed class AppendDeadline : IDisposable
{
    private readonly Lock _gate = new();
    private readonly CancellationTokenSource _over = new();
    private readonly IPeer _peer;
    private readonly GroupOptions _options;
    private readonly TimeProvider _time;
    private readonly ITimer _timer;
    private CancellationTokenRegistration _caller;
    private long _began;
    private bool _isRunning;
    private bool _isArmed;

    public AppendDeadline(IPeer peer, GroupOptions options, TimeProvider time)
    {
        (_peer, _options, _time) = (peer, options, time);
        _timer = time.CreateTimer(
            static state => ((AppendDeadline)state!).Look(), this, Timeout.InfiniteTimeSpan, Timeout.InfiniteTimeSpan);
    }

    /// <summary>Starts the timeout for a request.</summary>
    /// <param name="token">The caller's token, which also cancels the returned token.</param>
    /// <returns>A token that is cancelled when the request times out.</returns>
    public CancellationToken Begin(CancellationToken token)
    {
        lock (_gate)
        {
            (_isRunning, _began) = (true, _time.GetTimestamp());
            // A timer left running by the previous request needs no reset. It fires early, and then re-arms itself for the remaining time.
            if (!_isArmed)
                Arm(Patience(_options));
        }

        _caller = token.UnsafeRegister(static over => ((CancellationTokenSource)over!).Cancel(), _over);
        return _over.Token;
    }

    /// <summary>Stops the timeout when the request has ended.</summary>
    /// <returns>True if this object can be reused; false if the request timed out or was cancelled.</returns>
    public bool TryEnd()
    {
        _caller.Dispose();
        lock (_gate)
        {
            _isRunning = false;
            return !_over.IsCancellationRequested;
        }
    }

    public void Dispose()
    {
        lock (_gate)
            _isRunning = false;
        _timer.Dispose();
        _over.Dispose();
    }

    /// <summary>How long to wait for a member that sends nothing at all.</summary>
    public static TimeSpan Patience(GroupOptions options) => options.MaxElectionTimeout;

    private void Look()
    {
        lock (_gate)
        {
            _isArmed = false;
            if (!_isRunning)
                return;
            TimeSpan elapsed = _time.GetElapsedTime(_began);
            TimeSpan silence = _peer.TimeSinceLastMessage < elapsed ? _peer.TimeSinceLastMessage : elapsed;
            TimeSpan left = Patience(_options) - silence;
            if (_options.AppendTimeout - elapsed < left)
                left = _options.AppendTimeout - elapsed;
            if (left > TimeSpan.Zero)
                Arm(left);
            else
                _ = _over.CancelAsync(); // Marks the token as cancelled now, but runs its callbacks later, outside the lock.
        }
    }

    private void Arm(TimeSpan left) => _isArmed = _timer.Change(left, Timeout.InfiniteTimeSpan);
}
