using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Releases.Judging;

/// <summary>One observation about a release's health, and the time at which it was made.</summary>
/// <param name="Made">
/// The monotonic time of the observation, or a lower bound for it. <see cref="Verdicts.Never"/> if the result is still pending and could
/// turn out to be a failure.
/// </param>
internal sealed record DatedEvidence(Evidence Evidence, TimeSpan Made);

/// <summary>A verdict on the health of the release in progress.</summary>
/// <param name="ProvenUntil">The time of the oldest observation on which the verdict is based.</param>
/// <param name="Kept">The part of the evidence to store in the table's release state.</param>
/// <param name="IsHeld">
/// Whether the release is on hold, because readers of the changed keys have disappeared or because it is a rollback that applications have
/// rejected. See <see cref="Judgement.IsHeld"/>.
/// </param>
internal sealed record Assessment(
    ReleaseVerdict Verdict, IReadOnlyList<Evidence> Evidence, TimeSpan ProvenUntil, KeptEvidence Kept, bool IsHeld);

/// <summary>Combines the health evidence about a release into a verdict (docs/design/decisions/0052). No side effects.</summary>
internal static class Verdicts
{
    public static readonly TimeSpan Never = TimeSpan.MinValue;

    /// <summary>The rings that have been given the release: usually the current one, and all before it.</summary>
    public static IEnumerable<RingTarget> Reached(Decision decision) => decision.Rings.Where(ring => ring.Release == decision.Release);

    /// <summary>
    /// Computes a release's verdict: Fail if any ring that has the release fails, Pass if all pass, otherwise Unknown. A rollback never
    /// fails.
    /// </summary>
    /// <param name="reports">
    /// The sites' reports. Measure their ages at <paramref name="now"/> or later, or the reports will seem newer than they are.
    /// </param>
    /// <param name="checks">The latest results of the plan's checks for this release.</param>
    /// <param name="clock">The wall-clock time that corresponds to the monotonic time <paramref name="now"/>.</param>
    public static Assessment Of(
        Decision decision, IReadOnlyList<SiteReport> reports, IReadOnlyList<DatedEvidence> checks, TimeSpan now, DateTimeOffset clock,
        Func<string, bool> hasTable)
    {
        KeptEvidence kept = decision.CopyKept();
        bool isRollback = decision.IsRollingBack();
        DatedEvidence[] all = [.. Reached(decision)
            .Select(ring => new RingEvidence(decision, ring, RingSites.Of(decision.Plan, ring.Name, reports, hasTable), kept, now))
            .SelectMany(ring => isRollback ? ring.OfRollback()
                : decision.Phase == ReleasePhase.Interrupted ? ring.OfInterrupted()
                : ring.OfRelease(checks, clock))];
        Evidence[] shown = [.. all
            .Select(static one => new Evidence(one.Evidence) { IsPending = one.Made == Never })
            .Where(one => one.Ring == decision.Ring || one.Verdict != ReleaseVerdict.Pass || one.IsPending)];

        // In the last ring, let a rollback pass even if applications reject it. Holding it back would only protect later rings, and there
        // are none.
        if (isRollback && decision.IsInLastRing())
            return new Assessment(ReleaseVerdict.Pass, shown, now, kept, IsHeld: false);
        ReleaseVerdict verdict = shown.Any(static one => one.Verdict == ReleaseVerdict.Fail) ? ReleaseVerdict.Fail
            : shown.All(static one => one.Verdict == ReleaseVerdict.Pass) ? ReleaseVerdict.Pass
            : ReleaseVerdict.Unknown;
        bool isHeld = verdict == ReleaseVerdict.Unknown && (isRollback || kept.Readers.Any(static group => group.Missing > 0));
        return new Assessment(verdict, shown, all.Min(static one => one.Made), kept, isHeld);
    }
}
