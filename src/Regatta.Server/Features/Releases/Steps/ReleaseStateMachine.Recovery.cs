using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Features.Releases.Records;
using State = Regatta.Protocol.V1Ext.Release.Types.State;

namespace Regatta.Server.Features.Releases.Steps;

// Recovers the release state after a forced promotion. Tables replicate independently, so a ring table might contain a release that the
// staged table lost in the promotion.
internal sealed partial class ReleaseStateMachine
{
    /// <summary>If true, as after a restore or a promotion, call <see cref="Recover"/> before any other step.</summary>
    public bool NeedsRecovery => Decision.NeedsRecovery(Table.HistoryBreakRevision, Table.Epoch);

    /// <summary>
    /// Recovers the staged table's release state after a restore or a promotion. Merges in the ring tables' state, which can be newer, and
    /// interrupts any unfinished release. This can take several calls: commit the result and repeat until <see cref="NeedsRecovery"/> is
    /// false.
    /// </summary>
    /// <param name="rings">
    /// Views of the existing ring tables, by ring name. Each must have been opened after that ring table applied its history break.
    /// </param>
    /// <param name="aborted">The ids of additional aborted releases, as recorded in ring tables from before a restore.</param>
    /// <param name="revisionFloor">The recovered state is committed at a revision above this one. See <see cref="SetPlan"/>.</param>
    public void Recover(IReadOnlyDictionary<string, StagedView> rings, IEnumerable<long> aborted, long revisionFloor)
    {
        Dictionary<string, RingState> states = rings.ToDictionary(static ring => ring.Key, static ring => ring.Value.ReadRingState());
        // Mark is the revision at which the recovered state will be committed. It must exceed every ring's Mark, or that ring would ignore
        // the state as outdated. The history break alone does not ensure this: it derives its revision from our clock, which might be
        // behind the old leader site's.
        Decision.Mark = Math.Max(
            Decision.Mark, Table.Staging.NextRevision(states.Values.Select(static state => state.Mark).Append(revisionFloor).Max()));
        MarkAborted(
            [.. states.Values.SelectMany(static state => state.Aborted).Union(aborted).Where(id => id > Decision.Stable)],
            "the reason was lost in a restore or a promotion");

        // Recover the hotfixes that a ring has but the staged table has lost. Skip those from before the last completed release: if one of
        // them is missing, it was superseded by a release, not lost.
        foreach (Hotfix fix in states.Values.SelectMany(static state => state.Hotfixes).Where(fix => fix.Id > Decision.Stable))
        {
            if (!Decision.Hotfixes.Any(existing => existing.Key == fix.Key && existing.Id >= fix.Id))
                PutHotfix(fix);
        }

        // If any hotfixes were recovered, return so that the caller commits them first. ChooseRecoveredRingRelease rebuilds a lost release
        // from the differences between a ring table and the staged table, and those differences must not include hotfixes.
        if (_pendingWrites.Count > 0)
            return;
        // After a history break, the staged table might be wrong about which release each ring has, so consult the ring's own table. A
        // planned promotion loses nothing and does not need this.
        foreach (RingTarget ring in
            Decision.Rings.Where(ring => rings.ContainsKey(ring.Name) && Decision.HistoryBreak != Table.HistoryBreakRevision))
            ring.Release = ChooseRecoveredRingRelease(states[ring.Name].Release, rings[ring.Name]);

        ResetToIdle();
        (Decision.HistoryBreak, Decision.Epoch) = (Table.HistoryBreakRevision, Table.Epoch.Number);
        if (Decision.Releases.LastOrDefault(static release => release.State == State.InProgress) is { } unfinished)
        {
            (Decision.Phase, Decision.Release, Decision.Judgement) = (ReleasePhase.Interrupted, unfinished.Id, null);
            AppendEvent(ReleaseEvent.Types.Kind.Interrupted);
        }
    }

    /// <summary>A ring keeps its current release if that is unfinished. Otherwise it gets the last completed release.</summary>
    /// <remarks>
    /// If the staged table has no record of the unfinished release, this method recreates it from the differences between the ring table
    /// and the staged table.
    /// </remarks>
    private long ChooseRecoveredRingRelease(Release installed, StagedView ring)
    {
        if (installed.Id <= Decision.Stable || Decision.Aborted.Contains(installed.Id))
            return Decision.Stable;
        return Decision.FindRelease(installed.Id)?.Id
            ?? AddRelease(new Release(installed) { State = State.InProgress }, ReleaseValueChanges.Between(Table.KeyView, ring.KeyView));
    }
}
