namespace Regatta.Server.Features.Releases.Readers;

/// <summary>Identifies a reader: one client that reads or watches one range of keys.</summary>
/// <param name="Address">The client's address as HOST:PORT. The port is omitted if <paramref name="IsWholeHost"/>.</param>
/// <param name="Application">The application name under which the client accepts or rejects releases, or empty if it sent none.</param>
/// <param name="IsWholeHost">Whether the id stands for a whole host, to track clients that open a new connection for every read.</param>
internal readonly record struct ReaderId(string Address, string Application, KeySpan Keys, bool IsWholeHost = false)
{
    public ReaderId ToHostId() => this with { Address = Address[..(Address.LastIndexOf(':') + 1)], IsWholeHost = true };
}

/// <summary>
/// Tracks one client's reads and watches of one key range, to tell whether the client keeps running after it receives a release. Times come
/// from the monotonic clock. Not thread-safe.
/// </summary>
internal sealed class TrackedReader(TimeSpan firstSeenAt, CancellationToken disconnected)
{
    // A client counts as a poller after three reads at regular intervals, or ten at irregular ones. These thresholds filter out most people
    // who just inspect a key by hand.
    private const int MinPollsIfRegular = 3;
    private const int MinPollsIfIrregular = 10;
    private const double MaxPollJitterRatio = 0.25;
    private const double PeakIntervalDecay = 0.9;

    private static readonly TimeSpan MinPollInterval = TimeSpan.FromMilliseconds(400);
    private static readonly TimeSpan MaxPollInterval = TimeSpan.FromMinutes(16);
    private static readonly TimeSpan MaxLongPollGap = TimeSpan.FromMinutes(1);

    // Extra time that a client has to reopen its watch or send its next poll before it counts as gone.
    private static readonly TimeSpan ReconnectGracePeriod = TimeSpan.FromSeconds(2);

    private TimeSpan _lastSeenAt = firstSeenAt;
    private TimeSpan _lastPolledAt;
    private TimeSpan _lastPollInterval;
    private TimeSpan _peakPollInterval;

    // How long a long-polling client usually waits between one request and the next.
    private TimeSpan _longPollGap;

    public TimeSpan FirstSeenAt { get; } = firstSeenAt;

    public int WatchCount { get; private set; }

    public int PollCount { get; private set; }

    public bool IsWatcher { get; private set; }

    public bool IsLongPoller { get; set; }

    public bool IsPoller { get; private set; }

    /// <summary>Whether the server ended the reader's last watch. If so, the disconnect is no sign that the client has failed.</summary>
    public bool WasClosedByServer { get; private set; }

    /// <summary>Whether the client was already watching or polling the keys when the current release reached this node.</summary>
    public bool PredatesRelease { get; private set; }

    /// <summary>
    /// When the client received the current release, or null if it has not yet. The client's bake time counts from here, so this is reset
    /// if the client goes away and returns.
    /// </summary>
    public TimeSpan? ReleaseReceivedAt { get; private set; }

    public TimeSpan LastSeenAt(TimeSpan now) => WatchCount > 0 ? now : _lastSeenAt;

    public bool IsActive(TimeSpan now)
    {
        if (IsWatcher)
            return now - LastSeenAt(now) <= (2 * _longPollGap) + ReconnectGracePeriod;
        return IsPoller && now - _lastSeenAt <= (2 * _peakPollInterval) + ReconnectGracePeriod;
    }

    public bool MayResume(TimeSpan now) =>
        IsWatcher ? now - _lastSeenAt <= MaxLongPollGap : !disconnected.IsCancellationRequested && now - _lastSeenAt <= MaxPollInterval;

    public void BeginRelease(TimeSpan now)
    {
        PredatesRelease = IsActive(now) && (WatchCount > 0 || !IsWatcher || _longPollGap > TimeSpan.Zero);
        if (PredatesRelease && IsWatcher)
            ReleaseReceivedAt = WatchCount > 0 ? now : now + _longPollGap;
        else
            ReleaseReceivedAt = null;
    }

    public void RestartBake(TimeSpan now) => ReleaseReceivedAt = ReleaseReceivedAt is null ? null : now;

    /// <summary>
    /// Learns how long the client normally pauses between long polls, from the pause that has just ended. Do not call this during a
    /// release, because the pause could then be due to a crash and restart.
    /// </summary>
    public void RecordLongPollGap(TimeSpan now)
    {
        if (IsWatcher && WatchCount == 0)
            _longPollGap = now - _lastSeenAt;
    }

    /// <summary>Records that the client has opened a watch.</summary>
    /// <param name="hasContent">Whether the client has the table's current content. False if it receives only future changes.</param>
    public void OnWatchOpened(bool hasContent, TimeSpan now)
    {
        if (hasContent || ReleaseReceivedAt is not null)
            MarkReleaseReceived(now);
        (IsWatcher, WatchCount) = (true, WatchCount + 1);
    }

    public void OnWatchClosed(bool byServer, TimeSpan now) =>
        (WatchCount, WasClosedByServer, _lastSeenAt) = (WatchCount - 1, byServer, now);

    /// <summary>Records a read by the client, and updates the estimate of how often the client polls.</summary>
    /// <param name="showsRelease">Whether the read returned the current release, rather than earlier content.</param>
    public void RecordRead(bool showsRelease, TimeSpan now)
    {
        if (showsRelease)
            MarkReleaseReceived(now);
        _lastSeenAt = now;
        TimeSpan interval = PollCount == 0 ? TimeSpan.Zero : now - _lastPolledAt;
        if (PollCount > 0 && interval < MinPollInterval)
            return;
        PollCount++;
        IsPoller |=
            PollCount
                >= ((interval - _lastPollInterval).Duration() <= interval * MaxPollJitterRatio ? MinPollsIfRegular : MinPollsIfIrregular);
        _peakPollInterval = interval > _peakPollInterval * PeakIntervalDecay ? interval : _peakPollInterval * PeakIntervalDecay;
        (_lastPolledAt, _lastPollInterval) = (now, interval);
    }

    private void MarkReleaseReceived(TimeSpan now)
    {
        if (ReleaseReceivedAt is null || !IsActive(now))
            ReleaseReceivedAt = now;
    }
}
