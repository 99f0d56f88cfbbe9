namespace Regatta.RaftLog.Log;

/// <summary>
/// Stops the node when it can no longer safely acknowledge writes, because a log write, a log sync or a table's database has failed. Only
/// the first failure is recorded. Thread-safe.
/// </summary>
internal sealed class FailStop : IDisposable
{
    private readonly TaskCompletionSource<string> _failure = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private readonly CancellationTokenSource _cancellation = new();
    private volatile string? _cause;

    public FailStop() => FailureToken = _cancellation.Token;

    /// <summary>Completes with an error message for the operator when the node fails. Never completes on a healthy node.</summary>
    public Task<string> Failure => _failure.Task;

    /// <summary>A token that is cancelled when the node fails. Use it to abort waits that would otherwise hang forever.</summary>
    public CancellationToken FailureToken { get; }

    /// <summary>The failure's description, or null if there was none. Cheap enough to check before every write.</summary>
    public string? Cause => _cause;

    public void Trigger(string cause)
    {
        lock (_failure)
        {
            if (_cause is not null)
                return;
            _cause = cause;
        }

        _failure.SetResult(cause);
        // Cancel the token on another thread, because cancelling runs callbacks and our caller may be holding locks.
        ThreadPool.UnsafeQueueUserWorkItem(static self => self.CancelToken(), this, preferLocal: false);
    }

    public void Dispose()
    {
        lock (_cancellation)
            _cancellation.Dispose();
    }

    private void CancelToken()
    {
        lock (_cancellation)
        {
            try
            {
                _cancellation.Cancel();
            }
            catch (ObjectDisposedException)
            {
                // This object was disposed before the queued cancellation ran.
            }
        }
    }
}
