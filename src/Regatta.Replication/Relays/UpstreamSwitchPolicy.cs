namespace Regatta.Replication.Relays;

/// <summary>
/// Decides when a node should switch to another upstream (the relay or leader site that it pulls from). Implements rules 5 and 6 of
/// docs/design/replication.md#relays. Reads no clock and does no I/O. Not thread-safe.
/// </summary>
/// <param name="margin">
/// How far an upstream's copy of a table may fall behind the freshest upstream's copy before it counts as lagging.
/// </param>
public sealed class UpstreamSwitchPolicy(TimeSpan margin)
{
    // Wait before leaving a lagging upstream, because a new table or epoch reaches the relays at slightly different times.
    private static readonly TimeSpan FailoverDelay = TimeSpan.FromSeconds(1);

    private static readonly TimeSpan MinFailbackDelay = TimeSpan.FromSeconds(2);

    // If a node switches back to a relay and leaves it again within this time, it doubles the delay before switching back next time. This
    // limits flapping: an overloaded relay looks healthy as soon as its followers have left.
    private static readonly TimeSpan FlapWindow = TimeSpan.FromSeconds(10);
    private static readonly TimeSpan MaxFailbackDelay = TimeSpan.FromSeconds(16);

    // How long to stay with a relay that lags only because it is still fetching a table. Without this wait, each large new table would make
    // all sites leave their relays and fetch it from the leader site.
    private static readonly TimeSpan FetchGracePeriod = TimeSpan.FromSeconds(30);

    private TimeSpan? _betterUpstreamSince;
    private int? _lastBetterIndex;
    private TimeSpan? _failedBackAt;
    private TimeSpan _failbackDelay = MinFailbackDelay;

    /// <summary>Whether a better upstream was seen, but not yet for long enough to switch. If true, call Choose again soon.</summary>
    public bool IsSwitchPending => _betterUpstreamSince is not null;

    /// <summary>Forgets a pending switch. Call this after switching upstreams, and when the node stops comparing them.</summary>
    public void Reset() => (_betterUpstreamSince, _lastBetterIndex) = (null, null);

    /// <param name="local">The tables that the node needs, with their staleness on the node.</param>
    /// <param name="candidates">The possible upstreams. If several are equally good, the first is chosen.</param>
    /// <param name="current">
    /// Index of the upstream in use. Negative if there is none, in which case a candidate is chosen without delay.
    /// </param>
    /// <param name="queriedAt">When the candidates were asked for their staleness, on the same monotonic clock as <c>now</c>.</param>
    /// <returns>The index of the candidate to switch to, or null to keep the current upstream.</returns>
    public int? Choose(UpstreamOffer local, IReadOnlyList<UpstreamCandidate> candidates, int current, TimeSpan queriedAt, TimeSpan now)
    {
        ArgumentNullException.ThrowIfNull(local);
        ArgumentNullException.ThrowIfNull(candidates);
        if (FindBetter(local, candidates, current) is not var (better, delay, isSlow))
        {
            Reset();
            return null;
        }

        _betterUpstreamSince ??= queriedAt;
        // A slow node answers later than the others, so it looks fresher if its whole site has just caught up. The next round shows that.
        bool isConfirmed = !isSlow || current < 0 || better == _lastBetterIndex;
        _lastBetterIndex = better;
        if (!isConfirmed || now - _betterUpstreamSince < delay)
            return null;
        if (current >= 0)
            RecordSwitch(isFailback: candidates[better].PreferenceRank < candidates[current].PreferenceRank, now);
        return better;
    }

    private void RecordSwitch(bool isFailback, TimeSpan now)
    {
        if (!isFailback && now - _failedBackAt is { } elapsed)
            _failbackDelay = elapsed < FlapWindow ? new(Math.Min(2 * _failbackDelay.Ticks, MaxFailbackDelay.Ticks)) : MinFailbackDelay;
        _failedBackAt = isFailback ? now : null;
    }

    private (int Index, TimeSpan Delay, bool IsSlow)? FindBetter(
        UpstreamOffer local, IReadOnlyList<UpstreamCandidate> candidates, int current)
    {
        int[] usable = [.. Enumerable.Range(0, candidates.Count).Where(index => IsUsable(candidates[index].Offer, local))];
        if (usable.Length == 0)
            return null;
        Dictionary<long, TimeSpan> best =
            local.StalenessByGroup.Keys.ToDictionary(
                table => table, table => candidates.Min(candidate => candidate.Offer.StalenessOf(table)));
        // If a table is stale at every upstream, the leader site might have deleted it. Only relays that have stopped replicating would
        // still have the table, which would make them look like the best upstreams. So ignore such a table, unless some upstream's copy is
        // much fresher than ours.
        TimeSpan maxStaleness = best.Values.DefaultIfEmpty().Min() + margin;
        best = best.Where(table => table.Value <= maxStaleness || table.Value + margin < local.StalenessOf(table.Key)).ToDictionary();
        int freshest = usable.MinBy(index => (LaggingTables(index, margin).Length, IsSlow(index), Rank(index)));
        if (current < 0)
            return (freshest, TimeSpan.Zero, IsSlow(freshest));

        long[] lagging = LaggingTables(current, margin);
        if (LaggingTables(freshest, margin).Length < lagging.Length)
        {
            bool isFetching = lagging.All(candidates[current].Offer.TablesStillSyncing.Contains);
            return (freshest, isFetching ? FetchGracePeriod : FailoverDelay, IsSlow(freshest));
        }

        int[] preferred = [.. usable.Where(index => Rank(index) < Rank(current) && !IsSlow(index))
            .Where(index => LaggingTables(index, margin / 2).Length <= lagging.Length)];
        return preferred.Length > 0 ? (preferred.MinBy(Rank), _failbackDelay, false) : null;

        int Rank(int index) => candidates[index].PreferenceRank;

        bool IsSlow(int index) => usable.Any(other => IsMuchSlower(candidates[index], candidates[other]));

        long[] LaggingTables(int index, TimeSpan threshold) =>
            [.. best.Keys.Where(table => candidates[index].Offer.StalenessOf(table) > best[table] + threshold)];
    }

    /// <summary>A node with a thin link has fresh tables from its peers, but cannot pass them on. Its slow answer shows that.</summary>
    private bool IsMuchSlower(UpstreamCandidate candidate, UpstreamCandidate other) =>
        candidate.PreferenceRank == other.PreferenceRank && candidate.Offer.Latency > other.Offer.Latency + (margin / 8);

    /// <summary>
    /// Whether an upstream is worth considering. It is ruled out if it offers no tables. It is also ruled out if it is ahead of this node
    /// in no table, and more than <c>margin</c> behind in at least one.
    /// </summary>
    private bool IsUsable(UpstreamOffer offer, UpstreamOffer local) => offer.StalenessByGroup.Count > 0
        && (local.StalenessByGroup.Any(table => offer.StalenessOf(table.Key) < table.Value)
            || local.StalenessByGroup.All(table => offer.StalenessOf(table.Key) <= table.Value + margin));
}
