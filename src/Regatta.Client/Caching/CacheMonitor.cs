namespace Regatta.Client.Caching;

/// <summary>A freshness watermark: the revision includes every write acknowledged more than <c>Age</c> before the timestamp.</summary>
/// <param name="Timestamp">From <see cref="TimeProvider.GetTimestamp"/>.</param>
internal readonly record struct Watermark(long Revision, long Timestamp, TimeSpan Age)
{
    public TimeSpan GetStaleness(TimeProvider time) => Age + time.GetElapsedTime(Timestamp);
}

/// <summary>The steps of a cache that can fail. Each has its own error, which only its own success clears.</summary>
internal enum CacheStep
{
    WriteFile,
    Probe,
    ListOrWatch,
    AnswerRelease,
    Validate,
    CheckSize,
    CheckDeployment,
}

/// <summary>Tracks how stale a cache is and what is wrong with it, and reports changes. Thread-safe.</summary>
internal sealed class CacheMonitor(string table, string prefix, TimeSpan maxStaleness, Action<CacheStatus>? onChanged, TimeProvider time)
{
    private readonly Lock _gate = new();
    private readonly Lock _notificationGate = new();
    private readonly Dictionary<CacheStep, string> _errors = [];
    private readonly long _startedAt = time.GetTimestamp();
    private long _snapshotRevision;

    // Whether the snapshot is known to be in the history that probes see. Revisions of different histories cannot be compared.
    private bool _isFollowing;

    // The newest watermark that the snapshot has reached.
    private Watermark? _reached;

    // Whether the next snapshot comes from a list. That can be of a ring or a history that is older, so _reached does not apply to it.
    private bool _awaitsList = true;

    // Keeping only the newest would never let a watch that lags reach one.
    private Watermark? _oldestUnreached;
    private Watermark? _newestUnreached;

    // Guarded by _notificationGate.
    private (CacheState State, string? Rejection) _reported = (CacheState.Current, null);

    public CacheStatus Status
    {
        get
        {
            lock (_gate)
            {
                TimeSpan? staleness = _reached?.GetStaleness(time);
                (CacheState state, string? problem) = Diagnose(staleness);
                return new CacheStatus(table, prefix, state, _snapshotRevision, staleness, problem);
            }
        }
    }

    /// <summary>A limit on the staleness that also holds for a snapshot that has not been recorded yet. Null if there is none.</summary>
    public TimeSpan? NextSnapshotStaleness
    {
        get
        {
            lock (_gate)
                return _awaitsList ? null : _reached?.GetStaleness(time);
        }
    }

    /// <param name="error">Null if the step has succeeded.</param>
    public void Record(CacheStep step, string? error)
    {
        lock (_gate)
        {
            if (error is null)
                _errors.Remove(step);
            else
                _errors[step] = error;
        }

        Notify();
    }

    /// <param name="staleness">Null if unknown.</param>
    public void RecordFile(long revision, TimeSpan? staleness)
    {
        lock (_gate)
        {
            _snapshotRevision = revision;
            _reached = staleness is { } age ? new Watermark(revision, time.GetTimestamp(), age) : null;
        }
    }

    /// <summary>Records the latest revision that the cache has received, which also means that its list or watch works.</summary>
    public void RecordPosition(CachePosition position)
    {
        lock (_gate)
        {
            _errors.Remove(CacheStep.ListOrWatch);
            _errors.Remove(CacheStep.CheckSize);
            _errors.Remove(CacheStep.CheckDeployment);
            _isFollowing = position.Rejection is null;
            if (_isFollowing)
                RecordSnapshot(position.Revision);
            AdvanceWatermark();
        }

        Record(CacheStep.Validate, position.Rejection is null ? null : $"the latest revision was rejected: {position.Rejection}");
    }

    public void RecordWatermark(Watermark watermark)
    {
        lock (_gate)
        {
            _oldestUnreached ??= watermark;
            _newestUnreached = watermark;
            AdvanceWatermark();
        }
    }

    /// <summary>Records that the next probe might see another history than the snapshot's.</summary>
    public void ForgetPosition()
    {
        lock (_gate)
        {
            _isFollowing = false;
            _awaitsList = true;
            _oldestUnreached = null;
            _newestUnreached = null;
        }
    }

    private void RecordSnapshot(long revision)
    {
        _snapshotRevision = revision;
        if (_awaitsList)
            _reached = null;
        _awaitsList = false;
    }

    private void AdvanceWatermark()
    {
        while (_isFollowing && _oldestUnreached is { } watermark && watermark.Revision <= _snapshotRevision)
        {
            if (_reached is not { } reached || watermark.GetStaleness(time) < reached.GetStaleness(time))
                _reached = watermark;
            _oldestUnreached = _newestUnreached == watermark ? null : _newestUnreached;
        }
    }

    private (CacheState State, string? Problem) Diagnose(TimeSpan? staleness)
    {
        if (_errors.TryGetValue(CacheStep.CheckDeployment, out string? error))
            return (CacheState.OtherDeployment, error);
        if (_errors.TryGetValue(CacheStep.CheckSize, out error))
            return (CacheState.TooLarge, error + DescribeUnsentAnswer());
        string? connectionError = _errors.GetValueOrDefault(CacheStep.ListOrWatch) ?? _errors.GetValueOrDefault(CacheStep.Probe);
        if (_errors.TryGetValue(CacheStep.Validate, out error))
            return (CacheState.Rejected, error + (connectionError is null ? DescribeUnsentAnswer() : $"; also, {connectionError}"));
        if (connectionError is not null)
            return (CacheState.Disconnected, connectionError);
        if ((staleness ?? time.GetElapsedTime(_startedAt)) > maxStaleness)
            return (CacheState.Stale, $"the snapshot might be more than {maxStaleness.TotalSeconds:F0} s old; see `regatta status`");
        if (_errors.TryGetValue(CacheStep.WriteFile, out error))
            return (CacheState.FileNotWritten, error);
        return (CacheState.Current, null);
    }

    private string DescribeUnsentAnswer() =>
        _errors.TryGetValue(CacheStep.AnswerRelease, out string? error) ? $" (could not tell the site: {error})" : "";

    private void Notify()
    {
        if (onChanged is null)
            return;
        lock (_notificationGate)
        {
            CacheStatus status = Status;
            // Other problems have texts that change with each attempt, such as the endpoint that was tried last.
            (CacheState, string?) current = (status.State, status.State == CacheState.Rejected ? GetError(CacheStep.Validate) : null);
            if (current == _reported)
                return;
            _reported = current;
            try
            {
                onChanged(status);
            }
            catch (Exception)
            {
                // The application's callback must not stop the cache. The problem is still visible in Status.
            }
        }
    }

    private string? GetError(CacheStep step)
    {
        lock (_gate)
            return _errors.GetValueOrDefault(step);
    }
}
