using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using EventKind = Regatta.Protocol.V1Ext.ReleaseEvent.Types.Kind;

namespace Regatta.Server.Releases.Steps;

// Moves a release from ring to ring. Invariant: every release in progress has a deadline, unless a restore or promotion has interrupted it.
internal sealed partial class NextDecision
{
    private static readonly TimeSpan TimeForEvidence = TimeSpan.FromMinutes(10);
    private static readonly TimeSpan TimeForPerson = TimeSpan.FromDays(1);

    private bool NeedsApproval => Current.RollbackTo == 0 && !Decision.IsApproved && (Decision.Ring.Length == 0
        ? Decision.Plan.SecondPerson && (Current.Overridden.Count > 0 || Current.IsInsisted)
        : Decision.Plan.Rings.ElementAtOrDefault(Decision.RingIndex() + 1) is { Approve: true });

    public void Judge(Judgement judgement, KeptEvidence kept)
    {
        RequireRelease();
        // Log that the release is on hold, unless the last entry already says so. Otherwise clients that keep disconnecting and
        // reconnecting could flood the release log.
        if (judgement.IsHeld && Decision.Judgement is not { IsHeld: true } && Decision.Log[^1].Kind != EventKind.Held)
            Log(EventKind.Held);
        (Decision.Judgement, Decision.Kept) = (judgement, kept);
    }

    /// <summary>
    /// Advances the release beyond its current ring, which must already have received it. A user can advance a paused release, but cannot
    /// skip a required approval.
    /// </summary>
    public void Pass()
    {
        RequireRunning();
        if (Decision.Phase == ReleasePhase.AwaitingApproval && NeedsApproval)
            throw Refusal($"needs approval; run `regatta release approve {Decision.Table}`");
        if (_actor.Name is not null)
            RequireSecondPerson("promote it");
        else if (Decision.Phase == ReleasePhase.Paused)
            throw Refusal("is paused; to continue it, run `regatta release resume`");
        Log(_actor.Name is null ? EventKind.Passed : EventKind.Promoted);
        Advance();
    }

    /// <summary>Approves the release for the next ring. It moves there only after it has also passed its current ring.</summary>
    public void Approve()
    {
        RequireRunning();
        if (Decision.IsApproved)
            return;
        if (!NeedsApproval)
            throw Refusal("needs no approval for its next step");
        RequireSecondPerson("approve it");
        Decision.IsApproved = true;
        Log(EventKind.Approved);
        if (Decision.Ring.Length == 0)
            Advance();
        else if (Decision.Phase == ReleasePhase.AwaitingApproval)
            Wait(Decision.Phase);
    }

    public void Pause()
    {
        RequireRunning();
        if (Decision.Ring.Length == 0)
            throw Refusal("has not reached any ring yet, so there is nothing to pause");
        Wait(ReleasePhase.Paused);
        Log(EventKind.Paused);
    }

    public void Resume()
    {
        RequireRelease();
        if (Decision.Phase == ReleasePhase.Interrupted)
            Advance();
        else if (Decision.Phase == ReleasePhase.Paused)
            Wait(ReleasePhase.Baking);
        else
            ExcuseMissingReaders();
        Decision.Judgement = null;
        Log(EventKind.Resumed);
    }

    public void ReportStuck()
    {
        Decision.IsReportedStuck = true;
        Log(EventKind.Stuck);
    }

    private void ExcuseMissingReaders()
    {
        Decision.Kept = Decision.CopyKept();
        if (Decision.Kept.Readers.All(static group => group.Missing == 0))
            throw Refusal("is not paused, and is not waiting for missing readers, so there is nothing to resume");
        RequireSecondPerson("resume it without waiting for the missing readers");
        foreach (ExpectedReaders group in Decision.Kept.Readers)
            (group.Excused, group.Missing) = (group.Excused + group.Missing, 0);
        Wait(Decision.Phase);
    }

    private void Advance()
    {
        if (Decision.IsInLastRing())
            Complete();
        else if (NeedsApproval)
            Wait(ReleasePhase.AwaitingApproval);
        else
            Enter(Decision.Rings[Decision.RingIndex() + 1]);
    }

    private void Enter(RingTarget ring)
    {
        ring.Release = Decision.Release;
        (Decision.Ring, Decision.Judgement, Decision.IsApproved) = (ring.Name, null, false);
        Wait(ReleasePhase.Baking);
    }

    private void Wait(ReleasePhase phase)
    {
        Decision.Phase = phase;
        bool isForPerson = phase == ReleasePhase.Paused || (phase == ReleasePhase.AwaitingApproval && !Decision.IsApproved);
        ulong planned = Decision.Plan.Rings[Math.Max(0, Decision.RingIndex())].DeadlineMs;
        TimeSpan allowed = planned > 0 ? TimeSpan.FromMilliseconds((long)planned)
            : isForPerson ? TimeForPerson
            : (2 * Decision.BakeTime()) + TimeForEvidence;
        (Decision.DeadlineMs, Decision.IsReportedStuck) = ((_actor.Time + allowed).ToUnixTimeMilliseconds(), false);
    }

    private void RequireSecondPerson(string act)
    {
        // If the caller or the author is anonymous, assume that they are the same person.
        bool mayBeAuthor = _actor.Name == Current.Author || _actor.Name is "" || Current.Author is "";
        if (Decision.Plan.SecondPerson && Current.RollbackTo == 0 && mayBeAuthor)
            throw Refusal($"was started by '{Current.Author}', and its plan requires a second person; ask someone else to {act}");
    }
}
