using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Releases.Judging;

/// <summary>What the controller commits next.</summary>
internal enum BakeStep
{
    None,
    Record,
    Pass,
    Abort,
}

/// <summary>How long one controller has seen the same verdict, and what follows from it. Times are monotonic. Immutable and pure.</summary>
/// <param name="Since">When the verdict began.</param>
/// <param name="Recorded">When the controller last tried to commit the judgement.</param>
internal sealed record Bake(Judgement Judgement, BakeStep Step, TimeSpan Since, TimeSpan Recorded)
{
    // Every commit rewrites the decision at every site.
    private static readonly TimeSpan DetailInterval = TimeSpan.FromSeconds(5);

    /// <summary>For the release's log: the first failure, if there is one.</summary>
    public string Reason => Judgement.Evidence.FirstOrDefault(static one => one.Verdict == ReleaseVerdict.Fail) is { } failure
        ? $"ring '{failure.Ring}' failed: {failure.Detail}"
        : "";

    /// <param name="last">The previous result; null for a new controller.</param>
    /// <param name="clock">Only shown to people.</param>
    public static Bake Next(Bake? last, Decision decision, Assessment found, TimeSpan now, DateTimeOffset clock)
    {
        // Entering a ring and resuming both clear the decision's judgement, and so restart the bake.
        bool continues = last is not null && decision.Judgement is { } recorded && recorded.SinceMs == last.Judgement.SinceMs
            && recorded.Verdict == found.Verdict && last.Judgement.Verdict == found.Verdict;
        Judgement judgement = new() { Verdict = found.Verdict, SinceMs = clock.ToUnixTimeMilliseconds(), Evidence = { found.Evidence } };
        if (found.Verdict == ReleaseVerdict.Fail)
            return new Bake(judgement, BakeStep.Abort, now, now);
        if (!continues)
            return new Bake(judgement, BakeStep.Record, now, now);

        judgement.SinceMs = last!.Judgement.SinceMs;
        ulong bakeMs = decision.Plan.Rings.First(ring => ring.Name == decision.Ring).BakeMs;
        bool hasBaked = found.ProvenUntil >= last.Since && (found.ProvenUntil - last.Since).TotalMilliseconds >= bakeMs;
        BakeStep step = hasBaked && found.Verdict == ReleaseVerdict.Pass && decision.Phase == ReleasePhase.Baking ? BakeStep.Pass
            : !judgement.Equals(decision.Judgement) && now - last.Recorded >= DetailInterval ? BakeStep.Record
            : BakeStep.None;
        return new Bake(judgement, step, last.Since, step == BakeStep.None ? last.Recorded : now);
    }
}
