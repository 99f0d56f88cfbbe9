namespace Regatta.Replication.Relays;

/// <summary>
/// Decides when a node should switch to another upstream (the relay or leader site that it pulls from). Implements rules 5 and 6 of
/// docs/design/decisions/0054. Reads no clock and does no I/O. Not thread-safe.
/// </summary>
/// <param name="margin">
/// How far an upstream's copy of a table may fall behind the freshest upstream's copy before it counts as lagging.
/// </param>
public sealed class UpstreamChoice(TimeSpan margin)
{
    // Wait before leaving a lagging upstream, because a new table or epoch reaches the relays at slightly different times.
    private static readonly TimeSpan LeaveAfter = TimeSpan.FromSeconds(1);

    private static readonly TimeSpan ReturnAfter = TimeSpan.FromSeconds(2);

    // If a node switches back to a relay and leaves it again within this time, it doubles the delay before switching back next time. This
    // limits flapping: an overloaded relay looks healthy as soon as its followers have left.
    private static readonly TimeSpan LastingReturn = TimeSpan.FromSeconds(10);
    private static readonly TimeSpan LongestReturnAfter = TimeSpan.FromSeconds(16);

    // How long to stay with a relay that lags only because it is still fetching a table. Without this wait, each large new table would make
    // all sites leave their relays and fetch it from the leader site.
    private static readonly TimeSpan FetchPatience = TimeSpan.FromSeconds(30);

    private TimeSpan? _betterSince;
    private TimeSpan? _returned;
    private TimeSpan _returnAfter = ReturnAfter;

    /// <summary>Whether a better upstream was seen, but not yet for long enough to switch. If true, call Choose again soon.</summary>
    public bool IsPending => _betterSince is not null;

    /// <summary>Forgets a pending switch. Call this after switching upstreams, and when the node stops comparing them.</summary>
    public void Reset() => _betterSince = null;

    /// <summary>Compares the staleness that the upstreams report, and decides whether to switch now.</summary>
    /// <param name="own">The tables that the node needs, with their staleness on the node.</param>
    /// <param name="candidates">The possible upstreams. If several are equally good, the first is chosen.</param>
    /// <param name="current">
    /// Index of the upstream in use. Negative if there is none, in which case a candidate is chosen without delay.
    /// </param>
    /// <param name="asked">When the candidates were asked for their staleness, on the same monotonic clock as <c>now</c>.</param>
    /// <returns>The index of the candidate to switch to, or null to keep the current upstream.</returns>
    public int? Choose(UpstreamOffer own, IReadOnlyList<UpstreamCandidate> candidates, int current, TimeSpan asked, TimeSpan now)
    {
        ArgumentNullException.ThrowIfNull(own);
        ArgumentNullException.ThrowIfNull(candidates);
        if (FindBetter(own, candidates, current) is not var (better, patience))
        {
            Reset();
            return null;
        }

        _betterSince ??= asked;
        if (now - _betterSince < patience)
            return null;
        if (current >= 0)
            NoteMove(isReturn: candidates[better].Rank < candidates[current].Rank, now);
        return better;
    }

    private void NoteMove(bool isReturn, TimeSpan now)
    {
        if (!isReturn && now - _returned is { } lasted)
            _returnAfter = lasted < LastingReturn ? new(Math.Min(2 * _returnAfter.Ticks, LongestReturnAfter.Ticks)) : ReturnAfter;
        _returned = isReturn ? now : null;
    }

    private (int Index, TimeSpan Patience)? FindBetter(UpstreamOffer own, IReadOnlyList<UpstreamCandidate> candidates, int current)
    {
        int[] usable = [.. Enumerable.Range(0, candidates.Count).Where(index => IsUsable(candidates[index].Offer, own))];
        if (usable.Length == 0)
            return null;
        Dictionary<long, TimeSpan> best =
            own.Staleness.Keys.ToDictionary(table => table, table => candidates.Min(one => one.Offer.Of(table)));
        // If a table is stale at every upstream, the leader site might have deleted it. Only relays that have stopped replicating would
        // still have the table, which would make them look like the best upstreams. So ignore such a table, unless some upstream's copy is
        // much fresher than ours.
        TimeSpan fresh = best.Values.DefaultIfEmpty().Min() + margin;
        best = best.Where(table => table.Value <= fresh || table.Value + margin < own.Of(table.Key)).ToDictionary();
        int freshest = usable.MinBy(index => (Lags(index, margin).Length, candidates[index].Rank));
        if (current < 0)
            return (freshest, TimeSpan.Zero);

        long[] lags = Lags(current, margin);
        if (Lags(freshest, margin).Length < lags.Length)
            return (freshest, lags.All(candidates[current].Offer.Fetching.Contains) ? FetchPatience : LeaveAfter);
        int[] preferred =
            [.. usable.Where(index => candidates[index].Rank < candidates[current].Rank && Lags(index, margin / 2).Length <= lags.Length)];
        return preferred.Length > 0 ? (preferred.MinBy(index => candidates[index].Rank), _returnAfter) : null;

        long[] Lags(int index, TimeSpan by) => [.. best.Keys.Where(table => candidates[index].Offer.Of(table) > best[table] + by)];
    }

    /// <summary>
    /// Whether an upstream is worth considering. It is ruled out if it offers no tables. It is also ruled out if it is ahead of this node
    /// in no table, and more than <c>margin</c> behind in at least one.
    /// </summary>
    private bool IsUsable(UpstreamOffer offer, UpstreamOffer own) => offer.Staleness.Count > 0
        && (own.Staleness.Any(table => offer.Of(table.Key) < table.Value)
            || own.Staleness.All(table => offer.Of(table.Key) <= table.Value + margin));
}
