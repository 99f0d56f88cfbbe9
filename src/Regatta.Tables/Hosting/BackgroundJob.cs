using Microsoft.Extensions.Logging;
using Regatta.Platform;

namespace Regatta.Tables.Hosting;

/// <summary>
/// Runs a background task on demand. <c>Schedule</c> starts the task after a delay, and the task repeats after another delay until it
/// returns false. Runs never overlap, and no timer fires while the job is idle. Thread-safe.
/// </summary>
internal sealed partial class BackgroundJob : IAsyncDisposable
{
    private readonly Lock _gate = new();
    private readonly CancellationTokenSource _stopping = new();
    private readonly TimeSpan _delay;
    private readonly TimeProvider _time;
    private readonly Func<CancellationToken, Task<bool>> _work;
    private readonly ILogger _logger;
    private readonly ITimer _timer;
    private volatile bool _isScheduled;
    private bool _isDisposed;
    private TaskCompletionSource? _currentRun;

    /// <param name="work">The job's work. It is run again if it returns true or throws.</param>
    public BackgroundJob(TimeSpan delay, Func<CancellationToken, Task<bool>> work, TimeProvider time, ILogger logger)
    {
        (_delay, _work, _time, _logger) = (delay, work, time, logger);
        _timer = time.CreateTimer(_ => _ = RunAsync(), null, Timeout.InfiniteTimeSpan, Timeout.InfiniteTimeSpan);
    }

    /// <summary>If the job is running now, it will run once more. Cheap if it is already scheduled.</summary>
    public void Schedule()
    {
        if (_isScheduled)
            return;
        lock (_gate)
        {
            if (!_isScheduled && _currentRun is null && !_isDisposed)
                _timer.Change(_time.Align(_delay), Timeout.InfiniteTimeSpan);
            _isScheduled = true;
        }
    }

    /// <summary>Cancels any run in progress and waits for it to end.</summary>
    public async ValueTask DisposeAsync()
    {
        Task currentRun;
        lock (_gate)
            (_isDisposed, currentRun) = (true, _currentRun?.Task ?? Task.CompletedTask);
        await _stopping.CancelAsync().ConfigureAwait(false);
        await _timer.DisposeAsync().ConfigureAwait(false);
        await currentRun.ConfigureAwait(false);
        _stopping.Dispose();
    }

    private async Task RunAsync()
    {
        TaskCompletionSource done = new(TaskCreationOptions.RunContinuationsAsynchronously);
        lock (_gate)
        {
            if (_isDisposed)
                return;
            (_isScheduled, _currentRun) = (false, done);
        }

        bool shouldRepeat = true;
        try
        {
            shouldRepeat = await _work(_stopping.Token).ConfigureAwait(false);
        }
        catch (Exception e)
        {
            if (!_stopping.IsCancellationRequested)
                LogFailed(e);
        }

        lock (_gate)
        {
            (_isScheduled, _currentRun) = (_isScheduled || shouldRepeat, null);
            if (_isScheduled && !_isDisposed)
                _timer.Change(_time.Align(_delay), Timeout.InfiniteTimeSpan);
        }

        done.SetResult();
    }

    [LoggerMessage(Level = LogLevel.Error, Message = "Group maintenance failed")]
    private partial void LogFailed(Exception cause);
}
