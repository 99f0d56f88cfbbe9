using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Releases.Steps;

/// <summary>How far a table's release has come, and whether it needs attention. A pause or a pending approval does not.</summary>
/// <param name="LateRing">A ring that is missing or has not applied the decision; null if there is none.</param>
internal sealed record ReleaseProgress(Decision Decision, string? LateRing, DateTimeOffset Now)
{
    // The same as in the alert RegattaReleaseStuck.
    private static readonly TimeSpan StuckAfter = TimeSpan.FromMinutes(10);
    private static readonly TimeSpan AbortNotice = TimeSpan.FromHours(1);

    public int RingsReached => Decision.Rings.Count(ring => ring.Release == Decision.Release);

    public bool IsInterrupted => Decision.Phase == ReleasePhase.Interrupted;

    public bool LacksEvidence => Decision.Phase == ReleasePhase.Baking && Since(EvidenceDueMs) >= TimeSpan.Zero;

    public bool WasJustAborted => Decision.Releases[^1].State == Release.Types.State.Aborted
        && Decision.Log.Any(entry => entry.Kind == ReleaseEvent.Types.Kind.Aborted && Since(entry.TimeMs) < AbortNotice);

    // A passing verdict can wait, too: for example, for a node that does not answer.
    private long EvidenceDueMs => Decision.Judgement is { Verdict: ReleaseVerdict.Pass } passing
        ? passing.SinceMs + (long)Decision.Plan.Rings.First(ring => ring.Name == Decision.Ring).BakeMs
        : Decision.Judgement?.SinceMs ?? Decision.Log[^1].TimeMs;

    /// <returns>Null unless the release is stuck.</returns>
    public HealthFinding? Finding()
    {
        long lastStep = Decision.Log[^1].TimeMs;
        string? problem = IsInterrupted ? $"release {Decision.Release} was interrupted by a recovery; resume or abort it"
            : LateRing is not null && Since(lastStep) > StuckAfter ? $"ring '{LateRing}' has not applied the latest step"
            : LacksEvidence && Since(EvidenceDueMs) > StuckAfter
                ? $"release {Decision.Release} has had no verdict in ring '{Decision.Ring}' for over {StuckAfter.TotalMinutes} minutes"
            : null;
        return problem is null ? null : new HealthFinding
        {
            Kind = HealthFinding.Types.Kind.ReleaseStuck,
            Table = Decision.Table,
            Message = $"table '{Decision.Table}': {problem}",
        };
    }

    private TimeSpan Since(long milliseconds) => Now - DateTimeOffset.FromUnixTimeMilliseconds(milliseconds);
}
