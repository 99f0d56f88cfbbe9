using Regatta.Protocol.V1Ext;
using State = Regatta.Protocol.V1Ext.Release.Types.State;

namespace Regatta.Cli.Health;

/// <summary>How far a table's latest release has come.</summary>
internal sealed class ReleaseSummary(ReleaseStatus status, DateTimeOffset now)
{
    private readonly Release _latestRelease = GetLatestRelease(status);

    public RingPlan? CurrentRing => status.Plan.Rings.FirstOrDefault(ring => ring.Name == status.Ring);

    public RingPlan? NextRing => status.Plan.Rings.ElementAtOrDefault(CurrentRing is { } ring ? status.Plan.Rings.IndexOf(ring) + 1 : 0);

    public bool IsRollback => _latestRelease.RollbackTo > 0;

    public bool IsHeldByHealthVerdict => status is { Phase: ReleasePhase.Baking or ReleasePhase.AwaitingApproval, Judgement.IsHeld: true };

    public ReleaseEvent? AbortEvent =>
        status.Log.LastOrDefault(entry => entry.Kind == ReleaseEvent.Types.Kind.Aborted && entry.Release == _latestRelease.Id);

    /// <summary>The current ring's remaining bake time in milliseconds, or null if the bake timer is not running.</summary>
    public ulong? RemainingBakeMs
    {
        get
        {
            if (status is not { Phase: ReleasePhase.Baking, Judgement.Verdict: ReleaseVerdict.Pass })
                return null;
            return status.BakeMs - (ulong)Math.Clamp(now.ToUnixTimeMilliseconds() - status.Judgement.SinceMs, 0, (long)status.BakeMs);
        }
    }

    /// <summary>The release in progress, or else the most recent one.</summary>
    public static Release GetLatestRelease(ReleaseStatus status) =>
        status.Releases.FirstOrDefault(release => release.Id == status.Release) ?? status.Releases[^1];

    /// <param name="withCountdown">False for a sentence that changes only when the status does.</param>
    public string GetHeadline(bool withCountdown) => $"Release {status.NameOf(_latestRelease.Id)} of table {status.Table} "
        + $"{(status.IsStuck ? "is stuck: it " : "")}{DescribeProgress(withCountdown)}.";

    private string DescribeProgress(bool withCountdown) => status.Phase switch
    {
        _ when IsHeldByHealthVerdict => $"is held in ring {status.Ring}",
        ReleasePhase.Baking => DescribeBaking(withCountdown),
        ReleasePhase.AwaitingApproval when status.IsApproved => $"is approved, and enters ring {NextRing?.Name} once all evidence passes",
        ReleasePhase.AwaitingApproval when CurrentRing is null => "overrides a refusal, and needs a second person's approval to start",
        ReleasePhase.AwaitingApproval => $"has passed ring {status.Ring}, and needs approval to enter ring {NextRing?.Name}",
        ReleasePhase.Paused => $"is paused in ring {status.Ring}",
        ReleasePhase.Interrupted => "was interrupted by a restore or a change of leader site",
        ReleasePhase.Removing => "is the last one: staged releases are being turned off",
        _ when AbortEvent is { Ring.Length: > 0 } abort => $"was aborted in ring {abort.Ring}",
        _ => _latestRelease.State == State.Aborted ? "was aborted" : "is complete",
    };

    private string DescribeBaking(bool withCountdown)
    {
        if (IsRollback)
            return NextRing is null ? "has reached all rings" : $"is rolling back ring {status.Ring}";
        if (RemainingBakeMs is not null && !withCountdown)
        {
            string duration = status.BakeMs > 0 ? $" for {UnitFormatter.FormatDuration(status.BakeMs)}" : "";
            return $"is baking in ring {status.Ring}{duration}";
        }

        if (RemainingBakeMs is > 0 and ulong remainingMs)
            return $"is baking in ring {status.Ring}, {UnitFormatter.FormatDuration(remainingMs)} left";
        return $"is in ring {status.Ring}, waiting for evidence";
    }
}
