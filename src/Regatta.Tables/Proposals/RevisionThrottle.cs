using Regatta.Core;

namespace Regatta.Tables.Proposals;

/// <summary>
/// Throttles writes so that a table's revision does not outrun the <see cref="RevisionClock"/>, which converts the current time to a
/// revision number. A history break jumps to that number, so it must stay above all revisions used so far.
/// </summary>
/// <remarks>
/// Only a table whose revision is near or above the clock's value is throttled, for example right after a history break. Its revision then
/// grows at most half as fast as the clock. Not thread-safe: only the table's <see cref="ProposalBatcher"/> uses it.
/// </remarks>
/// <param name="getRevision">Returns the table's applied revision.</param>
/// <param name="onElapsed">Called when throttled writes can continue. No locks are held during the call.</param>
internal sealed class RevisionThrottle(TimeProvider time, Func<long> getRevision, Action onElapsed)
{
    /// <summary>
    /// How far writes can run ahead of the rate limit before they must wait. Timers are too coarse to delay each small entry separately.
    /// </summary>
    private static readonly TimeSpan MaxBurst = TimeSpan.FromMilliseconds(10);

    private ITimer? _delayTimer;
    private TimeSpan _timeAheadOfRate;
    private long _chargedAt;

    private TimeSpan TimeAheadOfRate
    {
        get
        {
            if (_timeAheadOfRate > TimeSpan.Zero && _timeAheadOfRate - time.GetElapsedTime(_chargedAt) is { Ticks: > 0 } left)
                return left;
            return TimeSpan.Zero;
        }
    }

    /// <summary>The cost is the number of revisions that the entry can use.</summary>
    public void Charge(ReadOnlySpan<Proposal> proposals)
    {
        long current = getRevision();
        if (current < HistoryBreak.MinTargetRevision
            || current < RevisionClock.RevisionAt(time.GetUtcNow()) - RevisionClock.MaxSkewRevisions)
            return;
        // A batch replicated from another site counts as one revision, because that site has already limited the rate.
        long revisionCount = 0;
        foreach (Proposal proposal in proposals)
            revisionCount += proposal.Command is ReleaseCommand ? StagedRevisionScheme.RevisionStride : 1;
        (_timeAheadOfRate, _chargedAt) = (TimeAheadOfRate + RevisionClock.ToDuration(2 * revisionCount), time.GetTimestamp());
    }

    /// <summary>Returns true if the next entry must wait, and then calls <c>onElapsed</c> when the wait ends.</summary>
    public bool TryStartDelay()
    {
        TimeSpan debt = TimeAheadOfRate;
        if (debt <= MaxBurst)
            return false;
        _delayTimer ??= time.CreateTimer(static state => ((Action)state!)(), onElapsed, Timeout.InfiniteTimeSpan, Timeout.InfiniteTimeSpan);
        // Set the timer slightly early, so that no throughput is lost if it fires late.
        _delayTimer.Change(debt - (MaxBurst / 2), Timeout.InfiniteTimeSpan);
        return true;
    }
}
