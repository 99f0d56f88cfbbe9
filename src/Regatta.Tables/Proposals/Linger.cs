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
    /// <summary>With more callers the fixed cost of an entry is negligible.</summary>
    private const int MostCallers = 8;

    /// <summary>Entries proposed without lingering after it failed too often.</summary>
    private const int Pause = 64;

    /// <summary>Lingering continues as long as it fails in less than a third of the cases.</summary>
    private const int MostCredit = 4;
    private const int CostInVain = 2;

    /// <summary>Below this commit time a timer costs more than it saves.</summary>
    private static readonly TimeSpan ShortestCommit = TimeSpan.FromMilliseconds(2);

    private static readonly TimeSpan Wait = TimeSpan.FromMilliseconds(20);

    private ITimer? _timer;
    private long _entryBegan;
    private int _expected;
    private int _credit = MostCredit;
    private int _pause;

    public bool IsOn => _expected != 0;

    public void EntryBegins() => _entryBegan = time.GetTimestamp();

    /// <summary>An entry is committed.</summary>
    /// <param name="callers">Writes without an outcome: those of the entry, and those that wait for the next one.</param>
    /// <param name="waiting">Writes that wait for the next entry.</param>
    /// <returns>Whether the next entry waits, until <see cref="IsComplete"/> or the time limit.</returns>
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

    /// <returns>True if the entry was waiting for exactly these writes and can be proposed now.</returns>
    public bool IsComplete(int waiting)
    {
        if (!IsOn || waiting < _expected)
            return false;
        _expected = 0;
        _credit = Math.Min(_credit + 1, MostCredit);
        return true;
    }

    /// <returns>Whether an entry was waiting.</returns>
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
