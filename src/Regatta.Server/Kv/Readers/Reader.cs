namespace Regatta.Server.Kv.Readers;

/// <summary>Identifies a reader: one client that reads or watches one range of keys.</summary>
/// <param name="Address">The client's address as HOST:PORT. The port is omitted if <paramref name="IsHost"/>.</param>
/// <param name="Application">The application name under which the client accepts or rejects releases, or empty if it sent none.</param>
/// <param name="IsHost">Whether the id stands for a whole host, to track clients that open a new connection for every read.</param>
internal readonly record struct ReaderId(string Address, string Application, KeySpan Keys, bool IsHost = false)
{
    public ReaderId OfHost() => this with { Address = Address[..(Address.LastIndexOf(':') + 1)], IsHost = true };
}

/// <summary>
/// Tracks one client's reads and watches of one key range, to tell whether the client keeps running after it receives a release. Times come
/// from the monotonic clock. Not thread-safe.
/// </summary>
internal sealed class Reader(TimeSpan came, CancellationToken disconnected)
{
    // A client counts as a poller after three reads at regular intervals, or ten at irregular ones. These thresholds filter out most people
    // who just inspect a key by hand.
    private const int EvenPolls = 3;
    private const int UnevenPolls = 10;
    private const double Unevenness = 0.25;
    private const double IntervalDecay = 0.9;

    private static readonly TimeSpan ShortestInterval = TimeSpan.FromMilliseconds(400);
    private static readonly TimeSpan LongestInterval = TimeSpan.FromMinutes(16);
    private static readonly TimeSpan LongestRest = TimeSpan.FromMinutes(1);

    // Extra time that a client has to reopen its watch or send its next poll before it counts as gone.
    private static readonly TimeSpan Slack = TimeSpan.FromSeconds(2);

    private TimeSpan _seen = came;
    private TimeSpan _polled;
    private TimeSpan _lastInterval;
    private TimeSpan _longestInterval;

    // How long a long-polling client usually waits between one request and the next.
    private TimeSpan _rest;

    public TimeSpan Came { get; } = came;

    /// <summary>The number of watches that this reader has open.</summary>
    public int Watches { get; private set; }

    public int Polls { get; private set; }

    public bool IsWatcher { get; private set; }

    /// <summary>Whether the client uses long polling (reads that block until a change) rather than a watch stream.</summary>
    public bool IsLongPoller { get; set; }

    public bool IsPoller { get; private set; }

    /// <summary>Whether the server ended the reader's last watch. If so, the disconnect is no sign that the client has failed.</summary>
    public bool WasDismissed { get; private set; }

    /// <summary>Whether the client was already watching or polling the keys when the current release reached this node.</summary>
    public bool IsEarlier { get; private set; }

    /// <summary>
    /// When the client received the current release, or null if it has not yet. The client's bake time counts from here, so this is reset
    /// if the client goes away and returns.
    /// </summary>
    public TimeSpan? Received { get; private set; }

    /// <summary>Returns the latest time at which the reader is known to have been alive.</summary>
    public TimeSpan Seen(TimeSpan now) => Watches > 0 ? now : _seen;

    public bool IsPresent(TimeSpan now) =>
        IsWatcher ? now - Seen(now) <= (2 * _rest) + Slack : IsPoller && now - _seen <= (2 * _longestInterval) + Slack;

    /// <summary>
    /// Whether the client was active so recently that it might still send another read or long poll, and is worth tracking.
    /// </summary>
    public bool MayContinue(TimeSpan now) =>
        IsWatcher ? now - _seen <= LongestRest : !disconnected.IsCancellationRequested && now - _seen <= LongestInterval;

    public void BeginRelease(TimeSpan now)
    {
        IsEarlier = IsPresent(now) && (Watches > 0 || !IsWatcher || _rest > TimeSpan.Zero);
        Received = !IsEarlier || !IsWatcher ? null : Watches > 0 ? now : now + _rest;
    }

    public void RestartBake(TimeSpan now) => Received = Received is null ? null : now;

    /// <summary>
    /// Learns how long the client normally pauses between long polls, from the pause that has just ended. Do not call this during a
    /// release, because the pause could then be due to a crash and restart.
    /// </summary>
    public void LearnRest(TimeSpan now)
    {
        if (IsWatcher && Watches == 0)
            _rest = now - _seen;
    }

    /// <summary>Records that the client has opened a watch.</summary>
    /// <param name="hasContent">Whether the client has the table's current content. False if it receives only future changes.</param>
    public void Open(bool hasContent, TimeSpan now)
    {
        if (hasContent || Received is not null)
            Receive(now);
        (IsWatcher, Watches) = (true, Watches + 1);
    }

    public void Close(bool byServer, TimeSpan now) => (Watches, WasDismissed, _seen) = (Watches - 1, byServer, now);

    /// <summary>Records a read by the client, and updates the estimate of how often the client polls.</summary>
    /// <param name="showsRelease">Whether the read returned the current release, rather than earlier content.</param>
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
