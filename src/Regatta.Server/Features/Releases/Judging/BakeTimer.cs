using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Features.Releases.Records;
using Regatta.Server.Features.Releases.Steps;

namespace Regatta.Server.Features.Releases.Judging;

internal enum BakeAction
{
    None,
    RecordVerdict,
    Pass,
    Abort,
}

/// <summary>
/// The bake timer of a release in its current ring. It tracks how long the health verdict (such as pass or fail) has stayed the same, and
/// decides whether the release waits, advances or is aborted. Times come from a monotonic clock. Immutable.
/// </summary>
/// <param name="VerdictChangedAt">When the release got its current verdict.</param>
/// <param name="LastVerdictCommitAt">When the release controller last tried to commit the verdict and the reasons for it.</param>
internal sealed record BakeTimer(
    Judgement Judgement, KeptEvidence EvidenceToStore, BakeAction NextAction, TimeSpan VerdictChangedAt, TimeSpan LastVerdictCommitAt)
{
    // While a release's health verdict stays the same, commit updates to its details at most this often, because each commit is replicated
    // to every site.
    private static readonly TimeSpan DetailCommitInterval = TimeSpan.FromSeconds(5);

    /// <summary>Describes the most serious evidence against a release. Empty if there is none.</summary>
    public static string ReasonOf(Judgement? judgement) => judgement?.Evidence
        .Where(static item => item.Verdict != ReleaseVerdict.Pass || item.IsPending)
        .OrderBy(static item => item.Verdict != ReleaseVerdict.Fail).ThenBy(static item => item.IsPending)
        .Select(static item => $"ring '{item.Ring}'{(item.Verdict == ReleaseVerdict.Fail ? " failed" : "")}: {item.Detail}")
        .FirstOrDefault() ?? "";

    /// <param name="previous">The result of the previous call, or null on the first call.</param>
    /// <param name="wallClock">The wall-clock time. Used for display, not to measure the bake time.</param>
    public static BakeTimer Next(
        BakeTimer? previous, Decision decision, ReleaseHealthAssessment assessment, TimeSpan now, DateTimeOffset wallClock)
    {
        Judgement judgement = new()
        {
            Verdict = assessment.Verdict,
            SinceMs = wallClock.ToUnixTimeMilliseconds(),
            Evidence = { assessment.Evidence },
            IsHeld = assessment.IsHeld,
        };
        if (assessment.Verdict == ReleaseVerdict.Fail)
            return new BakeTimer(judgement, assessment.EvidenceToStore, BakeAction.Abort, now, now);
        if (decision.Phase == ReleasePhase.Interrupted)
        {
            bool isStored = assessment.EvidenceToStore.Equals(decision.CloneEvidence());
            return new BakeTimer(judgement, assessment.EvidenceToStore, isStored ? BakeAction.None : BakeAction.RecordVerdict, now, now);
        }

        if (previous is null || !previous.IsVerdictUnchanged(decision, assessment.Verdict))
            return new BakeTimer(judgement, assessment.EvidenceToStore, BakeAction.RecordVerdict, now, now);

        judgement.SinceMs = previous.Judgement.SinceMs;
        bool hasBaked = assessment.Verdict == ReleaseVerdict.Pass
            && assessment.OldestEvidenceAt >= previous.VerdictChangedAt + decision.BakeTime();
        bool canAdvance = decision is { Phase: ReleasePhase.Baking } or { Phase: ReleasePhase.AwaitingApproval, IsApproved: true };
        bool hasChanges = !assessment.EvidenceToStore.Equals(decision.Kept)
            || (!judgement.Equals(decision.Judgement) && now - previous.LastVerdictCommitAt >= DetailCommitInterval);
        if (hasBaked && canAdvance)
            return new BakeTimer(judgement, assessment.EvidenceToStore, BakeAction.Pass, previous.VerdictChangedAt, now);
        if (hasChanges)
            return new BakeTimer(judgement, assessment.EvidenceToStore, BakeAction.RecordVerdict, previous.VerdictChangedAt, now);
        return new BakeTimer(
            judgement, assessment.EvidenceToStore, BakeAction.None, previous.VerdictChangedAt, previous.LastVerdictCommitAt);
    }

    /// <param name="next">The release state to update. It must be based on the state from which the verdict was computed.</param>
    public void ApplyTo(ReleaseStateMachine next)
    {
        next.RecordVerdict(Judgement, EvidenceToStore);
        if (NextAction == BakeAction.Pass)
            next.AdvancePastRing();
        else if (NextAction == BakeAction.Abort)
            next.Abort();
    }

    /// <summary>
    /// The timer keeps running only if the health verdict is unchanged and is still stored in the release state. Entering a ring or
    /// resuming the release clears the stored verdict, and so restarts the timer.
    /// </summary>
    private bool IsVerdictUnchanged(Decision decision, ReleaseVerdict verdict)
    {
        if (decision.Judgement is not { } stored || stored.SinceMs != Judgement.SinceMs)
            return false;
        return stored.Verdict == verdict && Judgement.Verdict == verdict;
    }
}
