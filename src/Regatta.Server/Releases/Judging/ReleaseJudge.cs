using Regatta.Protocol.Peer;
using Regatta.Server.Catalogue;
using Regatta.Server.Sites;
using Regatta.Server.Sites.Reports;

namespace Regatta.Server.Releases.Judging;

/// <summary>
/// Gathers evidence about the health of one table's releases. The table's Raft leader uses one instance per term. External checks run in
/// the background, so that a slow check cannot delay an abort that other evidence calls for. Not thread-safe.
/// </summary>
internal sealed class ReleaseJudge(SiteReports reports, SitePlacements sites, ReleaseChecks checks, TimeProvider time) : IAsyncDisposable
{
    private const ulong LongestCheckIntervalMs = 10_000;

    private readonly FailureStreaks _streaks = new();
    private Task<DatedEvidence[]> _checking = Task.FromResult<DatedEvidence[]>([]);
    private (long Release, string? Ring, TimeSpan Started) _round;
    private DatedEvidence[] _results = [];
    private Bake? _bake;
    private (long Release, TimeSpan At) _firstSeen;

    /// <summary>Judges the release from the evidence available now. Starts any checks that are due, but does not wait for them.</summary>
    /// <param name="decision">The table's release state. Its current release must have reached a ring.</param>
    /// <param name="stopping">Also cancels the checks that this call starts.</param>
    public async Task<Bake> JudgeAsync(Decision decision, CancellationToken stopping)
    {
        TimeSpan now = time.GetElapsedTime(0);
        bool isIdle = _checking.IsCompleted;
        if (_round.Release != decision.Release)
            _results = [];
        else if (isIdle)
            _results = await _checking;
        if (isIdle && decision.Ring.Length > 0 && AreChecksDue(decision, now))
            (_round, _checking) = ((decision.Release, decision.Ring, now), checks.RunAsync(decision, _streaks, now, stopping));

        DateTimeOffset clock = time.GetUtcNow();
        Assessment found = Verdicts.Of(
            decision, reports.LocalWithPositions().Sites, _results, now, Corrected(clock, decision, now), sites.SitesWith(decision.Table));
        return _bake = Bake.Next(_bake, decision, found, now, clock);
    }

    public async ValueTask DisposeAsync() => await _checking;

    /// <summary>
    /// Raises the time of day to the release's start plus the time for which this node has judged it. With a clock that was set back, a
    /// site that the release has broken would seem to have been silent before the start, and the release would not wait for it.
    /// </summary>
    private DateTimeOffset Corrected(DateTimeOffset clock, Decision decision, TimeSpan now)
    {
        if (_firstSeen.Release != decision.Release)
            _firstSeen = (decision.Release, now);
        DateTimeOffset started = DateTimeOffset.FromUnixTimeMilliseconds(decision.Find(decision.Release)?.StartedMs ?? 0);
        DateTimeOffset earliest = started + (now - _firstSeen.At);
        return clock > earliest ? clock : earliest;
    }

    /// <summary>
    /// Whether it is time to run the checks. They run as soon as the release or ring changes. After that, the interval is a tenth of the
    /// bake time or 10 seconds, whichever is shorter.
    /// </summary>
    private bool AreChecksDue(Decision decision, TimeSpan now)
    {
        ulong intervalMs = Math.Min(decision.Plan.Rings.First(ring => ring.Name == decision.Ring).BakeMs / 10, LongestCheckIntervalMs);
        return (_round.Release, _round.Ring) != (decision.Release, decision.Ring) || (now - _round.Started).TotalMilliseconds >= intervalMs;
    }
}
