using Grpc.Core;

namespace Regatta.Client.Caching;

// The part of TableCache that gets its first snapshot, from a site or from the file.
public sealed partial class TableCache<T>
{
    /// <summary>Starts following the table, and waits for the first snapshot. Call it once.</summary>
    /// <exception cref="RegattaException">There is none in time. The cache keeps trying until it is disposed.</exception>
    internal async Task StartAsync(CancellationToken token)
    {
        bool hasFileSnapshot = await TryRestoreFromFileAsync(token);
        _running = Task.Run(() => RunAsync(_stopping.Token), CancellationToken.None);
        if (hasFileSnapshot)
        {
            await WaitAtMostAsync(_sync.FirstAttempt, _options.FileFallbackDelay, token);
            return;
        }

        await WaitAtMostAsync(_sync.FirstResult, _options.StartTimeout, token);
        await _sync.CurrentList.WaitAsync(token);
        ObjectDisposedException.ThrowIf(_isDisposed, this);
        if (_publisher.State.Snapshot is null)
        {
            // The application is likely to end now, and a staged release should learn why.
            await _answers.SendAsync(token);
            throw CreateStartError();
        }

        _fileLoop?.Flush();
    }

    private async Task<bool> TryRestoreFromFileAsync(CancellationToken token)
    {
        if (_file?.Read() is not { } saved || saved.Entries.Sum(CacheSize.Of) > _options.MaxBytes)
            return false;
        if (!await _publisher.RestoreAsync(saved.Revision, saved.Entries, token))
            return false;
        _connection.Session.Restore(saved.SessionToken);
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

    private RegattaException CreateStartError()
    {
        CacheStatus status = Status;
        string message = $"the cache of '{status.Prefix}' in table {status.Table} cannot start: {status.Problem ?? "no node has answered"}";
        if (status.State is CacheState.Rejected or CacheState.TooLarge)
            return new RegattaException(FailureKind.Refused, StatusCode.FailedPrecondition, message);

        string hint = _file is null ? "to start while no site answers, set SnapshotFile" : "the snapshot file has no usable snapshot yet";
        if (_sync.LastError is RegattaException error)
            return new RegattaException(error.Kind, error.Status, $"{message}; {hint}", error.Hint, error.InnerException);
        return new RegattaException(FailureKind.Unreachable, StatusCode.Unavailable, $"{message}; {hint}", inner: _sync.LastError);
    }
}
