using Grpc.Core;

namespace Regatta.Client.Caching;

// The part of TableCache that gets its first snapshot, from a site or from the file.
public sealed partial class TableCache<T>
{
    // How long the start waits for a site if there is a snapshot in the file. It does not wait after a failed attempt.
    private static readonly TimeSpan FileFallbackDelay = TimeSpan.FromSeconds(2);

    private static readonly TimeSpan MinLoadTimeout = TimeSpan.FromSeconds(10);

    /// <summary>The limit for parsing and validating a whole snapshot. Both run the application's code, which can hang.</summary>
    private TimeSpan LoadTimeout => _options.StartTimeout > MinLoadTimeout ? _options.StartTimeout : MinLoadTimeout;

    /// <summary>Starts following the table, and waits for the first snapshot. Call it once.</summary>
    /// <exception cref="RegattaException">There is none in time. The cache keeps trying until it is disposed.</exception>
    internal async Task StartAsync(CancellationToken token)
    {
        Task<bool> restoring = Task.Run(() => TryRestoreFromFileAsync(_stopping.Token), CancellationToken.None);
        _running = Task.Run(() => RunAsync(restoring, _stopping.Token), CancellationToken.None);
        await WaitAtMostAsync(restoring, LoadTimeout, token).ConfigureAwait(false);
        // The publisher cannot tell us this, because a site might have given it a snapshot by now.
        bool isRestored = restoring.IsCompletedSuccessfully && await restoring.ConfigureAwait(false);
        if (isRestored)
        {
            await WaitAtMostAsync(_sync.FirstAttempt, FileFallbackDelay, token).ConfigureAwait(false);
            return;
        }

        await WaitAtMostAsync(_sync.FirstResult, _options.StartTimeout, token).ConfigureAwait(false);
        (Task received, Task applied) = _sync.CurrentList;
        await received.WaitAsync(token).ConfigureAwait(false);
        await WaitAtMostAsync(applied, LoadTimeout, token).ConfigureAwait(false);
        ObjectDisposedException.ThrowIf(_isDisposed, this);
        if (_publisher.State.Snapshot is null)
        {
            // The application is likely to end now, and a staged release should learn why.
            await _answers.SendAsync(token).ConfigureAwait(false);
            throw CreateStartError(isLoading: !restoring.IsCompleted || !applied.IsCompleted);
        }

        _fileLoop?.Flush();
    }

    private async Task<bool> TryRestoreFromFileAsync(CancellationToken token)
    {
        if (_file?.Read() is not { } saved || saved.Entries.Sum(CacheSize.Of) > _options.MaxBytes)
            return false;
        if (!await _publisher.RestoreAsync(saved.Revision, saved.Entries, token).ConfigureAwait(false))
            return false;
        _connection.RestoreSession(saved.SessionToken);
        // If the clock was set back, the age is unknown.
        TimeSpan? age = _time.GetUtcNow() - saved.FreshAsOf;
        _monitor.RecordFile(saved.Revision, age >= TimeSpan.Zero ? age : null);
        return true;
    }

    private async Task WaitAtMostAsync(Task task, TimeSpan timeout, CancellationToken token)
    {
        await task.WaitAsync(timeout, _time, token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        token.ThrowIfCancellationRequested();
    }

    private RegattaException CreateStartError(bool isLoading)
    {
        CacheStatus status = Status;
        string subject = $"the cache of '{status.Prefix}' in table {status.Table} cannot start";
        if (isLoading)
        {
            return new RegattaException(
                FailureKind.TimedOut, StatusCode.DeadlineExceeded, $"{subject}: parsing and validating the values did not finish in time",
                "check that the validators return, or raise StartTimeout");
        }

        string message = $"{subject}: {status.Problem ?? "no node has answered"}";
        if (status.State is CacheState.Rejected or CacheState.TooLarge)
            return new RegattaException(FailureKind.Refused, StatusCode.FailedPrecondition, message);

        string hint = _file is null ? "to start while no site answers, set SnapshotFile" : "the snapshot file has no usable snapshot yet";
        if (_sync.LastError is RegattaException error)
            return new RegattaException(error.Kind, error.Status, $"{message}; {hint}", error.Hint, error.InnerException);
        return new RegattaException(FailureKind.Unreachable, StatusCode.Unavailable, $"{message}; {hint}", inner: _sync.LastError);
    }
}
