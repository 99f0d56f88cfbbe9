namespace Regatta.Tables.Proposals;

/// <summary>
/// Decides whether to delay the next Raft log entry briefly, so that more writes share it and its commit (like Kafka's <c>linger.ms</c>).
/// This helps when a few clients each write again as soon as they get a reply. Not thread-safe: guarded by the lock of its
/// <see cref="Batcher"/>.
/// </summary>
/// <remarks>
/// There is no delay with a single writer, with more than 8 (entries are large anyway), when the last commit took less than 2 ms, or when
/// recent delays timed out too often.
/// </remarks>
/// <param name="over">
/// Called without locks when the delay expires. The call may be late or spurious: check with <see cref="GiveUp"/>.
/// </param>
internal sealed class Linger(TimeProvider time, Action over)
{
    /// <summary>
    /// With more concurrent writers than this, a Raft entry is not delayed to collect more writes, because batches are large enough anyway.
    /// </summary>
    private const int MostCallers = 8;

    /// <summary>How many log entries are proposed without delay after waiting for more writes has timed out too often.</summary>
    private const int Pause = 64;

    /// <summary>
    /// The maximum of <c>_credit</c>, a score that tracks whether waiting for more writes pays off. A successful wait adds 1, and a timeout
    /// subtracts 2. Lingering pauses when the score turns negative, so it stays on while fewer than a third of the waits time out.
    /// </summary>
    private const int MostCredit = 4;
    private const int CostInVain = 2;

    /// <summary>Entries are not delayed if commits are faster than this, because the timer would cost more than batching saves.</summary>
    private static readonly TimeSpan ShortestCommit = TimeSpan.FromMilliseconds(2);

    private static readonly TimeSpan Wait = TimeSpan.FromMilliseconds(20);

    private ITimer? _timer;
    private long _entryBegan;
    private int _expected;
    private int _credit = MostCredit;
    private int _pause;

    public bool IsOn => _expected != 0;

    public void EntryBegins() => _entryBegan = time.GetTimestamp();

    /// <summary>Decides whether to delay the next entry. Called when the previous entry is committed.</summary>
    /// <param name="callers">The number of pending writes: those in the committed entry plus those queued for the next one.</param>
    /// <param name="waiting">The number of writes queued for the next entry.</param>
    /// <returns>True if the next entry must wait until <see cref="IsComplete"/> returns true or the delay expires.</returns>
    public bool Begin(int callers, int waiting)
    {
        if (callers is < 2 or > MostCallers || waiting >= callers || time.GetElapsedTime(_entryBegan) < ShortestCommit)
            return false;
        if (_pause > 0)
        {
            _pause--;
            return false;
        }

        _expected = callers;
        _timer ??= time.CreateTimer(static over => ((Action)over!)(), over, Timeout.InfiniteTimeSpan, Timeout.InfiniteTimeSpan);
        _timer.Change(Wait, Timeout.InfiniteTimeSpan);
        return true;
    }

    /// <summary>Stops delaying the next entry if as many writes are queued as there were writers when the delay began.</summary>
    /// <returns>True if this call ended a delay, so that the entry can be proposed.</returns>
    public bool IsComplete(int waiting)
    {
        if (!IsOn || waiting < _expected)
            return false;
        _expected = 0;
        _credit = Math.Min(_credit + 1, MostCredit);
        return true;
    }

    /// <summary>Stops waiting for more writes to batch into the next Raft entry. Called when the wait times out.</summary>
    /// <returns>False if the wait had already ended.</returns>
    public bool GiveUp()
    {
        if (!IsOn)
            return false;
        _expected = 0;
        _credit -= CostInVain;
        if (_credit < 0)
        {
            _credit = 0;
            _pause = Pause;
        }

        return true;
    }
}
