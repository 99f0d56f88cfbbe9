namespace Regatta.Tables.Proposals;

/// <summary>
/// Decides whether to delay the next Raft log entry briefly, so that more writes share it and its commit (like Kafka's <c>linger.ms</c>).
/// This helps when a few clients each write again as soon as they get a reply. Not thread-safe: guarded by the lock of its
/// <see cref="ProposalBatcher"/>.
/// </summary>
/// <remarks>
/// There is no delay with a single writer, with more than 8 (entries are large anyway), when the last commit took less than 2 ms, or when
/// recent delays timed out too often.
/// </remarks>
/// <param name="onElapsed">
/// Called without locks when the delay expires. The call may be late or spurious: check with <see cref="TryExpire"/>.
/// </param>
internal sealed class BatchLinger(TimeProvider time, Action onElapsed)
{
    /// <summary>With more writers than this, batches are large enough without lingering.</summary>
    private const int MaxWritersToLinger = 8;

    /// <summary>How many log entries are proposed without delay after waiting for more writes has timed out too often.</summary>
    private const int CooldownEntries = 64;

    /// <summary>
    /// A successful wait adds 1 to the score, and a timeout subtracts 2. Lingering pauses when the score turns negative, so it stays on
    /// while fewer than a third of the waits time out.
    /// </summary>
    private const int MaxSuccessScore = 4;
    private const int TimeoutScorePenalty = 2;

    /// <summary>With faster commits, the timer would cost more than batching saves.</summary>
    private static readonly TimeSpan MinCommitLatencyToLinger = TimeSpan.FromMilliseconds(2);

    private static readonly TimeSpan MaxDelay = TimeSpan.FromMilliseconds(20);

    private ITimer? _lingerTimer;
    private long _entryStartedAt;
    private int _expectedWriteCount;
    private int _successScore = MaxSuccessScore;
    private int _cooldownEntriesLeft;

    public bool IsActive => _expectedWriteCount != 0;

    public void RecordEntryStart() => _entryStartedAt = time.GetTimestamp();

    /// <summary>Called when the previous entry is committed.</summary>
    /// <param name="pendingCount">The number of pending writes: those in the committed entry plus those queued for the next one.</param>
    /// <returns>True if the next entry must wait until <see cref="TryEndEarly"/> returns true or the delay expires.</returns>
    public bool TryStart(int pendingCount, int queuedCount)
    {
        if (pendingCount is < 2 or > MaxWritersToLinger || queuedCount >= pendingCount
            || time.GetElapsedTime(_entryStartedAt) < MinCommitLatencyToLinger)
            return false;
        if (_cooldownEntriesLeft > 0)
        {
            _cooldownEntriesLeft--;
            return false;
        }

        _expectedWriteCount = pendingCount;
        _lingerTimer ??=
            time.CreateTimer(static state => ((Action)state!)(), onElapsed, Timeout.InfiniteTimeSpan, Timeout.InfiniteTimeSpan);
        _lingerTimer.Change(MaxDelay, Timeout.InfiniteTimeSpan);
        return true;
    }

    /// <summary>Stops delaying the next entry if as many writes are queued as there were writers when the delay began.</summary>
    /// <returns>True if this call ended a delay, so that the entry can be proposed.</returns>
    public bool TryEndEarly(int queuedCount)
    {
        if (!IsActive || queuedCount < _expectedWriteCount)
            return false;
        _expectedWriteCount = 0;
        _successScore = Math.Min(_successScore + 1, MaxSuccessScore);
        return true;
    }

    /// <returns>False if the wait had already ended.</returns>
    public bool TryExpire()
    {
        if (!IsActive)
            return false;
        _expectedWriteCount = 0;
        _successScore -= TimeoutScorePenalty;
        if (_successScore < 0)
        {
            _successScore = 0;
            _cooldownEntriesLeft = CooldownEntries;
        }

        return true;
    }
}
