using Regatta.Core;

namespace Regatta.Tables.Proposals;

/// <summary>
/// Keeps a table from outrunning the <see cref="RevisionClock"/>. A table that is near that clock or ahead of it, as after a history break,
/// takes revisions at half the clock's rate at most. Other tables never wait. Not thread-safe: only the current run of its
/// <see cref="Batcher"/> uses it.
/// </summary>
/// <param name="revision">The table's applied revision.</param>
/// <param name="over">Called without locks when a delay has passed.</param>
internal sealed class RevisionPace(TimeProvider time, Func<long> revision, Action over)
{
    /// <summary>Timers are too coarse to delay each small entry.</summary>
    private static readonly TimeSpan Burst = TimeSpan.FromMilliseconds(10);

    private ITimer? _timer;
    private TimeSpan _debt;
    private long _countedAt;

    private TimeSpan Debt => _debt > TimeSpan.Zero && _debt - time.GetElapsedTime(_countedAt) is { Ticks: > 0 } left ? left : TimeSpan.Zero;

    /// <summary>Counts the revisions that an entry may take.</summary>
    public void Count(ReadOnlySpan<Proposal> entry)
    {
        long present = revision();
        if (present < HistoryBreak.Lowest || present < RevisionClock.At(time.GetUtcNow()) - RevisionClock.Skew)
            return;
        // A replicated batch counts once: its source has set the pace.
        long taken = 0;
        foreach (Proposal proposal in entry)
            taken += proposal.Command is ReleaseCommand ? Staging.Stride : 1;
        (_debt, _countedAt) = (Debt + RevisionClock.Duration(2 * taken), time.GetTimestamp());
    }

    /// <returns>Whether the next entry must wait for the callback.</returns>
    public bool Delay()
    {
        TimeSpan debt = Debt;
        if (debt <= Burst)
            return false;
        _timer ??= time.CreateTimer(static over => ((Action)over!)(), over, Timeout.InfiniteTimeSpan, Timeout.InfiniteTimeSpan);
        // Early, so that a late timer costs no throughput.
        _timer.Change(debt - (Burst / 2), Timeout.InfiniteTimeSpan);
        return true;
    }
}
