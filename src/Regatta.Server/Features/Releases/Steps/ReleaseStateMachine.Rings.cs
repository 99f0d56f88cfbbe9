using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Features.Releases.Records;
using EventKind = Regatta.Protocol.V1Ext.ReleaseEvent.Types.Kind;

namespace Regatta.Server.Features.Releases.Steps;

// Moves a release from ring to ring. Invariant: every release in progress has a deadline, unless a restore or promotion has interrupted it.
internal sealed partial class ReleaseStateMachine
{
    private static readonly TimeSpan EvidenceTimeout = TimeSpan.FromMinutes(10);
    private static readonly TimeSpan OperatorTimeout = TimeSpan.FromDays(1);

    private bool NeedsApproval
    {
        get
        {
            if (CurrentRelease.RollbackTo != 0 || Decision.IsApproved)
                return false;
            bool isBeforeFirstRing = Decision.Ring.Length == 0;
            if (isBeforeFirstRing)
                return Decision.Plan.SecondPerson && (CurrentRelease.Overridden.Count > 0 || CurrentRelease.IsInsisted);
            RingPlan? nextRing = Decision.Plan.Rings.ElementAtOrDefault(Decision.CurrentRingIndex() + 1);
            return nextRing is { Approve: true };
        }
    }

    public void RecordVerdict(Judgement judgement, KeptEvidence evidence)
    {
        RequireRelease();
        // Log that the release is on hold, unless the last entry already says so. Otherwise clients that keep disconnecting and
        // reconnecting could flood the release log.
        if (judgement.IsHeld && Decision.Judgement is not { IsHeld: true } && Decision.Log[^1].Kind != EventKind.Held)
            AppendEvent(EventKind.Held);
        (Decision.Judgement, Decision.Kept) = (judgement, evidence);
    }

    /// <summary>
    /// Advances the release beyond its current ring, which must already have received it. A user can advance a paused release, but cannot
    /// skip a required approval.
    /// </summary>
    public void AdvancePastRing()
    {
        RequireRunning();
        if (Decision.Phase == ReleasePhase.AwaitingApproval && NeedsApproval)
            throw InvalidStateError($"needs approval; run `regatta release approve {Decision.Table}`");
        if (_actor.Name is not null)
            RequireDifferentApprover("promote it");
        else if (Decision.Phase == ReleasePhase.Paused)
            throw InvalidStateError("is paused; to continue it, run `regatta release resume`");
        AppendEvent(_actor.Name is null ? EventKind.Passed : EventKind.Promoted);
        Advance();
    }

    /// <summary>Approves the release for the next ring. It moves there only after it has also passed its current ring.</summary>
    public void Approve()
    {
        RequireRunning();
        if (Decision.IsApproved)
            return;
        if (!NeedsApproval)
            throw InvalidStateError("needs no approval for its next step");
        RequireDifferentApprover("approve it");
        Decision.IsApproved = true;
        AppendEvent(EventKind.Approved);
        if (Decision.Ring.Length == 0)
            Advance();
        else if (Decision.Phase == ReleasePhase.AwaitingApproval)
            EnterPhase(Decision.Phase);
    }

    public void Pause()
    {
        RequireRunning();
        if (Decision.Ring.Length == 0)
            throw InvalidStateError("has not reached any ring yet, so there is nothing to pause");
        EnterPhase(ReleasePhase.Paused);
        AppendEvent(EventKind.Paused);
    }

    public void Resume()
    {
        RequireRelease();
        if (Decision.Phase == ReleasePhase.Interrupted)
            Advance();
        else if (Decision.Phase == ReleasePhase.Paused)
            EnterPhase(ReleasePhase.Baking);
        else
            ExcuseMissingReaders();
        Decision.Judgement = null;
        AppendEvent(EventKind.Resumed);
    }

    public void ReportStuck()
    {
        Decision.IsReportedStuck = true;
        AppendEvent(EventKind.Stuck);
    }

    private void ExcuseMissingReaders()
    {
        Decision.Kept = Decision.CloneEvidence();
        if (Decision.Kept.Readers.All(static group => group.Missing == 0))
            throw InvalidStateError("is not paused, and is not waiting for missing readers, so there is nothing to resume");
        RequireDifferentApprover("resume it without waiting for the missing readers");
        foreach (ExpectedReaders group in Decision.Kept.Readers)
            (group.Excused, group.Missing) = (group.Excused + group.Missing, 0);
        EnterPhase(Decision.Phase);
    }

    private void Advance()
    {
        if (Decision.IsInLastRing())
            Complete();
        else if (NeedsApproval)
            EnterPhase(ReleasePhase.AwaitingApproval);
        else
            EnterRing(Decision.Rings[Decision.CurrentRingIndex() + 1]);
    }

    private void EnterRing(RingTarget ring)
    {
        ring.Release = Decision.Release;
        (Decision.Ring, Decision.Judgement, Decision.IsApproved) = (ring.Name, null, false);
        EnterPhase(ReleasePhase.Baking);
    }

    private void EnterPhase(ReleasePhase phase)
    {
        Decision.Phase = phase;
        Decision.DeadlineMs = (_actor.Time + GetPhaseTimeout(phase)).ToUnixTimeMilliseconds();
        Decision.IsReportedStuck = false;
    }

    private TimeSpan GetPhaseTimeout(ReleasePhase phase)
    {
        ulong plannedMs = Decision.Plan.Rings[Math.Max(0, Decision.CurrentRingIndex())].DeadlineMs;
        if (plannedMs > 0)
            return TimeSpan.FromMilliseconds((long)plannedMs);
        bool needsOperator = phase == ReleasePhase.Paused || (phase == ReleasePhase.AwaitingApproval && !Decision.IsApproved);
        return needsOperator ? OperatorTimeout : (2 * Decision.BakeTime()) + EvidenceTimeout;
    }

    private void RequireDifferentApprover(string action)
    {
        // If the caller or the author is anonymous, assume that they are the same person.
        bool mayBeAuthor = _actor.Name == CurrentRelease.Author || _actor.Name is "" || CurrentRelease.Author is "";
        if (Decision.Plan.SecondPerson && CurrentRelease.RollbackTo == 0 && mayBeAuthor)
            throw InvalidStateError(
                $"was started by '{CurrentRelease.Author}', and its plan requires a second person; ask someone else to {action}");
    }
}
