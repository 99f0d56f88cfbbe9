using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Features.Releases.Records;

namespace Regatta.Server.Features.Releases.Steps;

/// <summary>How far a table's release has come, and whether it needs attention.</summary>
/// <param name="LaggingRing">A ring whose table is missing or has not applied the latest release step, if any.</param>
internal sealed record ReleaseProgress(Decision Decision, string? LaggingRing, DateTimeOffset Now)
{
    private static readonly TimeSpan RingUpdateTimeout = TimeSpan.FromMinutes(10);
    private static readonly TimeSpan AbortWarningPeriod = TimeSpan.FromHours(1);

    public int RingsReached => Decision.Rings.Count(ring => ring.Release == Decision.Release);

    public bool IsInterrupted => Decision.Phase == ReleasePhase.Interrupted;

    public bool IsOverdue => Decision.IsOverdue(Now);

    public bool HasOutdatedRing => LaggingRing is not null && ElapsedSince(Decision.Log[^1].TimeMs) > RingUpdateTimeout;

    public bool WasJustAborted => Decision.Releases[^1].State == Release.Types.State.Aborted
        && Decision.Log.Any(entry => entry.Kind == ReleaseEvent.Types.Kind.Aborted && ElapsedSince(entry.TimeMs) < AbortWarningPeriod);

    public HealthFinding? GetFinding()
    {
        string? problem = DescribeProblem();
        if (problem is null)
            return null;
        return new HealthFinding
        {
            Kind = HealthFinding.Types.Kind.ReleaseStuck,
            Table = Decision.Table,
            Message = $"table '{Decision.Table}': {problem}",
        };
    }

    /// <summary>A release must be in progress.</summary>
    public ReleaseStatus Summarize() => new()
    {
        Table = Decision.Table,
        Plan = new() { Rings = { Decision.Rings.Select(static ring => new RingPlan { Name = ring.Name }) } },
        Phase = Decision.Phase,
        Release = Decision.Release,
        Releases = { Decision.FindRelease(Decision.Release) },
        Ring = Decision.Ring,
        Judgement = Decision.Judgement is { } last ? new() { Verdict = last.Verdict, SinceMs = last.SinceMs, IsHeld = last.IsHeld } : null,
        BakeMs = Decision.Ring.Length > 0 ? (ulong)Decision.BakeTime().TotalMilliseconds : 0,
        // Not IsOverdue: at a site that is cut off, the deadline also passes for a release that has ended.
        IsStuck = IsInterrupted || Decision.IsReportedStuck,
        IsApproved = Decision.IsApproved,
    };

    private string? DescribeProblem()
    {
        // Every site and every caller gets the findings.
        string name = Decision.NameOf(Decision.Release, withMessage: false);
        if (IsInterrupted)
            return $"release {name} was interrupted by a recovery; resume or abort it";
        if (HasOutdatedRing)
            return $"ring '{LaggingRing}' has not applied the latest step";
        return IsOverdue ? $"release {name} is stuck: it has missed its deadline" : null;
    }

    private TimeSpan ElapsedSince(long unixTimeMs) => Now - DateTimeOffset.FromUnixTimeMilliseconds(unixTimeMs);
}
