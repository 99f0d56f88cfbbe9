using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Releases.Judging;

/// <summary>One piece of evidence, with the time up to which it holds.</summary>
/// <param name="Made">Monotonic, and no later than it was made. <see cref="Verdicts.Never"/>: it may still turn out to fail.</param>
internal sealed record DatedEvidence(Evidence Evidence, TimeSpan Made);

/// <summary>A verdict on the release in progress.</summary>
/// <param name="ProvenUntil">All evidence was made at this time or later.</param>
/// <param name="Kept">What the decision should keep of the evidence.</param>
/// <param name="IsHeld">As <see cref="Judgement.IsHeld"/>.</param>
internal sealed record Assessment(
    ReleaseVerdict Verdict, IReadOnlyList<Evidence> Evidence, TimeSpan ProvenUntil, KeptEvidence Kept, bool IsHeld);

/// <summary>Weighs the evidence about a release (decision 0052). Pure.</summary>
internal static class Verdicts
{
    public static readonly TimeSpan Never = TimeSpan.MinValue;

    /// <summary>The rings that have been given the release: usually the current one, and all before it.</summary>
    public static IEnumerable<RingTarget> Reached(Decision decision) => decision.Rings.Where(ring => ring.Release == decision.Release);

    /// <summary>Fails if any ring with the release fails, and passes only if all of them pass. A rollback never fails.</summary>
    /// <param name="reports">With their ages at <paramref name="now"/> or later.</param>
    /// <param name="checks">The latest results of the plan's checks for this release.</param>
    /// <param name="clock">The time of day at <paramref name="now"/>.</param>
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

        // A rollback always passes the last ring: there is no later ring to protect.
        if (isRollback && decision.IsInLastRing())
            return new Assessment(ReleaseVerdict.Pass, shown, now, kept, IsHeld: false);
        ReleaseVerdict verdict = shown.Any(static one => one.Verdict == ReleaseVerdict.Fail) ? ReleaseVerdict.Fail
            : shown.All(static one => one.Verdict == ReleaseVerdict.Pass) ? ReleaseVerdict.Pass
            : ReleaseVerdict.Unknown;
        bool isHeld = verdict == ReleaseVerdict.Unknown && (isRollback || kept.Readers.Any(static group => group.Missing > 0));
        return new Assessment(verdict, shown, all.Min(static one => one.Made), kept, isHeld);
    }
}
