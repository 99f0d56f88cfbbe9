using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using Regatta.Server.Releases.Steps;

namespace Regatta.Server.Releases.Judging;

/// <summary>
/// What the release controller does next: nothing, store the health verdict, advance the release past its current ring, or abort it.
/// </summary>
internal enum BakeStep
{
    None,
    Record,
    Pass,
    Abort,
}

/// <summary>
/// The bake timer of a release in its current ring. It tracks how long the health verdict (such as pass or fail) has stayed the same, and
/// decides whether the release waits, advances or is aborted. Times come from a monotonic clock. Immutable.
/// </summary>
/// <param name="Since">When the release got its current verdict.</param>
/// <param name="Recorded">When the release controller last tried to commit the verdict and the reasons for it.</param>
internal sealed record Bake(Judgement Judgement, KeptEvidence Kept, BakeStep Step, TimeSpan Since, TimeSpan Recorded)
{
    // While a release's health verdict stays the same, commit updates to its details at most this often, because each commit is replicated
    // to every site.
    private static readonly TimeSpan DetailInterval = TimeSpan.FromSeconds(5);

    /// <summary>
    /// Describes the most serious evidence against a release, for the release log. Returns an empty string if there is none.
    /// </summary>
    public static string ReasonOf(Judgement? judgement) => judgement?.Evidence
        .Where(static one => one.Verdict != ReleaseVerdict.Pass || one.IsPending)
        .OrderBy(static one => one.Verdict != ReleaseVerdict.Fail).ThenBy(static one => one.IsPending)
        .Select(static one => $"ring '{one.Ring}'{(one.Verdict == ReleaseVerdict.Fail ? " failed" : "")}: {one.Detail}")
        .FirstOrDefault() ?? "";

    /// <summary>Updates the bake timer with the latest health assessment, and chooses the release controller's next step.</summary>
    /// <param name="last">The result of the previous call, or null on the first call.</param>
    /// <param name="clock">The wall-clock time. Used for display, not to measure the bake time.</param>
    public static Bake Next(Bake? last, Decision decision, Assessment found, TimeSpan now, DateTimeOffset clock)
    {
        // Keep the bake timer running only if the health verdict is unchanged and is still stored in the release state. Entering a ring or
        // resuming the release clears the stored verdict, and so restarts the timer.
        bool continues = last is not null && decision.Judgement is { } recorded && recorded.SinceMs == last.Judgement.SinceMs
            && recorded.Verdict == found.Verdict && last.Judgement.Verdict == found.Verdict;
        Judgement judgement = new()
        {
            Verdict = found.Verdict,
            SinceMs = clock.ToUnixTimeMilliseconds(),
            Evidence = { found.Evidence },
            IsHeld = found.IsHeld,
        };
        if (found.Verdict == ReleaseVerdict.Fail)
            return new Bake(judgement, found.Kept, BakeStep.Abort, now, now);
        if (decision.Phase == ReleasePhase.Interrupted)
            return new Bake(judgement, found.Kept, found.Kept.Equals(decision.CopyKept()) ? BakeStep.None : BakeStep.Record, now, now);
        if (!continues)
            return new Bake(judgement, found.Kept, BakeStep.Record, now, now);

        judgement.SinceMs = last!.Judgement.SinceMs;
        bool hasBaked = found.Verdict == ReleaseVerdict.Pass && found.ProvenUntil >= last.Since + decision.BakeTime();
        bool mayMove = decision is { Phase: ReleasePhase.Baking } or { Phase: ReleasePhase.AwaitingApproval, IsApproved: true };
        bool hasNews = !found.Kept.Equals(decision.Kept)
            || (!judgement.Equals(decision.Judgement) && now - last.Recorded >= DetailInterval);
        BakeStep step = hasBaked && mayMove ? BakeStep.Pass : hasNews ? BakeStep.Record : BakeStep.None;
        return new Bake(judgement, found.Kept, step, last.Since, step == BakeStep.None ? last.Recorded : now);
    }

    /// <summary>Records the health verdict, and then advances or aborts the release if <c>Step</c> says so.</summary>
    /// <param name="next">The release state to update. It must be based on the state from which the verdict was computed.</param>
    public void ApplyTo(NextDecision next)
    {
        next.Judge(Judgement, Kept);
        if (Step == BakeStep.Pass)
            next.Pass();
        else if (Step == BakeStep.Abort)
            next.Abort();
    }
}
