using Regatta.Core;

namespace Regatta.Tables.Proposals;

/// <summary>
/// Throttles writes so that a table's revision does not outrun the <see cref="RevisionClock"/>, which converts the current time to a
/// revision number. A history break jumps to that number, so it must stay above all revisions used so far.
/// </summary>
/// <remarks>
/// Only a table whose revision is near or above the clock's value is throttled, for example right after a history break. Its revision then
/// grows at most half as fast as the clock. Not thread-safe: only the table's <see cref="Batcher"/> uses it.
/// </remarks>
/// <param name="revision">Returns the table's applied revision.</param>
/// <param name="over">Called when throttled writes can continue. No locks are held during the call.</param>
internal sealed class RevisionPace(TimeProvider time, Func<long> revision, Action over)
{
    /// <summary>
    /// How far writes can run ahead of the rate limit before they must wait. Timers are too coarse to delay each small entry separately.
    /// </summary>
    private static readonly TimeSpan Burst = TimeSpan.FromMilliseconds(10);

    private ITimer? _timer;
    private TimeSpan _debt;
    private long _countedAt;

    private TimeSpan Debt => _debt > TimeSpan.Zero && _debt - time.GetElapsedTime(_countedAt) is { Ticks: > 0 } left ? left : TimeSpan.Zero;

    /// <summary>Charges a log entry against the table's rate limit. The cost is the number of revisions that the entry can use.</summary>
    public void Count(ReadOnlySpan<Proposal> entry)
    {
        long present = revision();
        if (present < HistoryBreak.Lowest || present < RevisionClock.At(time.GetUtcNow()) - RevisionClock.Skew)
            return;
        // A batch replicated from another site counts as one revision, because that site has already limited the rate.
        long taken = 0;
        foreach (Proposal proposal in entry)
            taken += proposal.Command is ReleaseCommand ? Staging.Stride : 1;
        (_debt, _countedAt) = (Debt + RevisionClock.Duration(2 * taken), time.GetTimestamp());
    }

    /// <summary>
    /// Checks whether the rate limit requires the next entry to wait. If so, starts a timer that calls <c>over</c> when the wait ends.
    /// </summary>
    /// <returns>True if the entry must wait.</returns>
    public bool Delay()
    {
        TimeSpan debt = Debt;
        if (debt <= Burst)
            return false;
        _timer ??= time.CreateTimer(static over => ((Action)over!)(), over, Timeout.InfiniteTimeSpan, Timeout.InfiniteTimeSpan);
        // Set the timer slightly early, so that no throughput is lost if it fires late.
        _timer.Change(debt - (Burst / 2), Timeout.InfiniteTimeSpan);
        return true;
    }
}
