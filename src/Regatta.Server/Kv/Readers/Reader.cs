namespace Regatta.Server.Kv.Readers;

/// <summary>Identifies a client's interest in one range of keys.</summary>
/// <param name="Address">Of its connection, as HOST:PORT; without the port if <paramref name="IsHost"/>.</param>
/// <param name="Application">The name that it answers under; empty if it has sent none.</param>
/// <param name="IsHost">It stands for the clients of a host that may connect anew for every read.</param>
internal readonly record struct ReaderId(string Address, string Application, KeySpan Keys, bool IsHost = false)
{
    public ReaderId OfHost() => this with { Address = Address[..(Address.LastIndexOf(':') + 1)], IsHost = true };
}

/// <summary>When a client has watched or read one range of keys. Times are monotonic. Not thread-safe.</summary>
internal sealed class Reader(TimeSpan came, CancellationToken disconnected)
{
    // A poller has read three times at even intervals, or ten times at any. A person who looks at a key rarely does either.
    private const int EvenPolls = 3;
    private const int UnevenPolls = 10;
    private const double Unevenness = 0.25;
    private const double IntervalDecay = 0.9;

    private static readonly TimeSpan ShortestInterval = TimeSpan.FromMilliseconds(400);
    private static readonly TimeSpan LongestInterval = TimeSpan.FromMinutes(16);
    private static readonly TimeSpan LongestRest = TimeSpan.FromMinutes(1);

    // Time to open the next watch, or to be late for a poll.
    private static readonly TimeSpan Slack = TimeSpan.FromSeconds(2);

    private TimeSpan _seen = came;
    private TimeSpan _polled;
    private TimeSpan _lastInterval;
    private TimeSpan _longestInterval;

    // How long a long poller rests between two waits.
    private TimeSpan _rest;

    public TimeSpan Came { get; } = came;

    /// <summary>The number of its open watches.</summary>
    public int Watches { get; private set; }

    public int Polls { get; private set; }

    public bool IsWatcher { get; private set; }

    /// <summary>Its watches are reads that wait for a change.</summary>
    public bool IsLongPoller { get; set; }

    public bool IsPoller { get; private set; }

    /// <summary>The server ended its last watch, which says nothing about the client.</summary>
    public bool WasDismissed { get; private set; }

    /// <summary>It was reading when the release arrived.</summary>
    public bool IsEarlier { get; private set; }

    /// <summary>Since when it has had the release without a break; null: it has not received it.</summary>
    public TimeSpan? Received { get; private set; }

    /// <summary>The latest time at which it is known to have been alive.</summary>
    public TimeSpan Seen(TimeSpan now) => Watches > 0 ? now : _seen;

    public bool IsPresent(TimeSpan now) =>
        IsWatcher ? now - Seen(now) <= (2 * _rest) + Slack : IsPoller && now - _seen <= (2 * _longestInterval) + Slack;

    /// <summary>Whether its next read or wait would still belong to the same series.</summary>
    public bool MayContinue(TimeSpan now) =>
        IsWatcher ? now - _seen <= LongestRest : !disconnected.IsCancellationRequested && now - _seen <= LongestInterval;

    public void BeginRelease(TimeSpan now)
    {
        IsEarlier = IsPresent(now) && (Watches > 0 || !IsWatcher || _rest > TimeSpan.Zero);
        Received = !IsEarlier || !IsWatcher ? null : Watches > 0 ? now : now + _rest;
    }

    public void RestartBake(TimeSpan now) => Received = Received is null ? null : now;

    /// <summary>
    /// Records the time since its last long poll as its usual pause. Not for use during a release, when the gap may be a restart.
    /// </summary>
    public void LearnRest(TimeSpan now)
    {
        if (IsWatcher && Watches == 0)
            _rest = now - _seen;
    }

    /// <param name="hasContent">False: it gets only later changes.</param>
    public void Open(bool hasContent, TimeSpan now)
    {
        if (hasContent || Received is not null)
            Receive(now);
        (IsWatcher, Watches) = (true, Watches + 1);
    }

    public void Close(bool byServer, TimeSpan now) => (Watches, WasDismissed, _seen) = (Watches - 1, byServer, now);

    /// <param name="showsRelease">False: the read has returned earlier content.</param>
    public void Read(bool showsRelease, TimeSpan now)
    {
        if (showsRelease)
            Receive(now);
        _seen = now;
        TimeSpan interval = Polls == 0 ? TimeSpan.Zero : now - _polled;
        if (Polls > 0 && interval < ShortestInterval)
            return;
        Polls++;
        IsPoller |= Polls >= ((interval - _lastInterval).Duration() <= interval * Unevenness ? EvenPolls : UnevenPolls);
        _longestInterval = interval > _longestInterval * IntervalDecay ? interval : _longestInterval * IntervalDecay;
        (_polled, _lastInterval) = (now, interval);
    }

    private void Receive(TimeSpan now)
    {
        if (Received is null || !IsPresent(now))
            Received = now;
    }
}
