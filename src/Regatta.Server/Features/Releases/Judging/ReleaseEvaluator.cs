using Regatta.Protocol.Peer;
using Regatta.Server.Features.Releases.Records;
using Regatta.Server.Health.Reports;
using Regatta.Server.Leadership;

namespace Regatta.Server.Features.Releases.Judging;

/// <summary>
/// Gathers evidence about the health of one table's releases. The table's Raft leader uses one instance per term. External checks run in
/// the background, so that a slow check cannot delay an abort that other evidence calls for. Not thread-safe.
/// </summary>
internal sealed class ReleaseEvaluator(SiteHealthQueries reports, SitePlacements sites, ExternalCheckRunner checks, TimeProvider time)
    : IAsyncDisposable
{
    private const ulong MaxCheckIntervalMs = 10_000;

    private readonly CheckFailureStreaks _failureStreaks = new();
    private Task<DatedEvidence[]> _runningChecks = Task.FromResult<DatedEvidence[]>([]);
    private (long Release, string? Ring, TimeSpan StartedAt) _lastCheckRun;
    private DatedEvidence[] _lastCheckResults = [];
    private BakeTimer? _bakeTimer;
    private (long Release, TimeSpan At) _releaseFirstSeen;

    /// <summary>Judges the release from the evidence available now. Starts any checks that are due, but does not wait for them.</summary>
    /// <param name="decision">The table's release state. Its current release must have reached a ring.</param>
    /// <param name="stopping">Also cancels the checks that this call starts.</param>
    public async Task<BakeTimer> EvaluateAsync(Decision decision, CancellationToken stopping)
    {
        TimeSpan now = time.GetElapsedTime(0);
        bool isIdle = _runningChecks.IsCompleted;
        if (_lastCheckRun.Release != decision.Release)
            _lastCheckResults = [];
        else if (isIdle)
            _lastCheckResults = await _runningChecks;
        if (isIdle && decision.Ring.Length > 0 && AreChecksDue(decision, now))
            (_lastCheckRun, _runningChecks) =
                ((decision.Release, decision.Ring, now), checks.RunAsync(decision, _failureStreaks, now, stopping));

        DateTimeOffset wallClock = time.GetUtcNow();
        ReleaseHealthAssessment assessment = ReleaseVerdictRules.Assess(
            decision, reports.ListWithPositions().Sites, _lastCheckResults, now, CorrectWallClock(wallClock, decision, now),
            sites.SitesAllowedToStore(decision.Table));
        return _bakeTimer = BakeTimer.Next(_bakeTimer, decision, assessment, now, wallClock);
    }

    public async ValueTask DisposeAsync() => await _runningChecks;

    /// <summary>
    /// Raises the time of day to the release's start plus the time for which this node has judged it. With a clock that was set back, a
    /// site that the release has broken would seem to have been silent before the start, and the release would not wait for it.
    /// </summary>
    private DateTimeOffset CorrectWallClock(DateTimeOffset wallClock, Decision decision, TimeSpan now)
    {
        if (_releaseFirstSeen.Release != decision.Release)
            _releaseFirstSeen = (decision.Release, now);
        DateTimeOffset startedAt = DateTimeOffset.FromUnixTimeMilliseconds(decision.FindRelease(decision.Release)?.StartedMs ?? 0);
        DateTimeOffset earliest = startedAt + (now - _releaseFirstSeen.At);
        return wallClock > earliest ? wallClock : earliest;
    }

    /// <summary>Checks run when the release or ring changes, then every tenth of the bake time, at least every 10 seconds.</summary>
    private bool AreChecksDue(Decision decision, TimeSpan now)
    {
        ulong intervalMs = Math.Min(decision.Plan.Rings.First(ring => ring.Name == decision.Ring).BakeMs / 10, MaxCheckIntervalMs);
        return (_lastCheckRun.Release, _lastCheckRun.Ring) != (decision.Release, decision.Ring)
            || (now - _lastCheckRun.StartedAt).TotalMilliseconds >= intervalMs;
    }
}
