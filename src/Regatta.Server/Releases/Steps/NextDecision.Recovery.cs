using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using State = Regatta.Protocol.V1Ext.Release.Types.State;

namespace Regatta.Server.Releases.Steps;

// Recovers the release state after a forced promotion. Each table can lose a different amount of history, so the ring tables can have newer
// release state than the staged table.
internal sealed partial class NextDecision
{
    /// <summary>
    /// Whether a restore or a promotion might have left the release state out of date. If so, call <see cref="Recover"/> before any other
    /// step.
    /// </summary>
    public bool NeedsRecovery => Decision.NeedsRecovery(Table.Break, Table.Epoch);

    /// <summary>
    /// Merges the ring tables' release state into the staged table's, and interrupts any unfinished release. This can take several commits:
    /// commit the result and repeat until <see cref="NeedsRecovery"/> is false.
    /// </summary>
    /// <param name="rings">
    /// Views of the existing ring tables, by ring name. Each must have been opened after that ring table applied its history break.
    /// </param>
    /// <param name="aborted">The ids of additional aborted releases, as recorded in ring tables from before a restore.</param>
    /// <param name="above">A revision that the new decision's revision must exceed, as for <see cref="SetPlan"/>.</param>
    public void Recover(IReadOnlyDictionary<string, StagedView> rings, IEnumerable<long> aborted, long above)
    {
        Dictionary<string, RingState> states = rings.ToDictionary(static ring => ring.Key, static ring => ring.Value.ReadRingState());
        // Commit the recovered state at a revision (Mark) above any that the ring tables have seen, or they would ignore it as outdated.
        // The history break does not guarantee this: it jumps to a revision based on the clock, and the old leader site's clock might have
        // been ahead of ours.
        Decision.Mark = Math.Max(Decision.Mark, Table.Staging.After(states.Values.Select(static state => state.Mark).Append(above).Max()));
        MarkAborted(
            [.. states.Values.SelectMany(static state => state.Aborted).Union(aborted).Where(id => id > Decision.Stable)],
            "the reason was lost in a restore or a promotion");

        // Recover only hotfixes made after the last completed release. If the staged table lacks an older hotfix, that is because a release
        // has superseded it.
        foreach (Hotfix fix in states.Values.SelectMany(static state => state.Hotfixes).Where(fix => fix.Id > Decision.Stable))
        {
            if (!Decision.Hotfixes.Any(known => known.Key == fix.Key && known.Id >= fix.Id))
                Override(fix);
        }

        // If any hotfixes were recovered, return so that the caller commits them first. Adopt, below, rebuilds a lost release from the
        // differences between a ring table and the staged table, and those differences must not include hotfixes.
        if (_writes.Count > 0)
            return;
        // After a history break, decide which release each ring should serve based on the one that its table actually contains. Skip this
        // after a planned promotion, which loses nothing.
        foreach (RingTarget ring in Decision.Rings.Where(ring => rings.ContainsKey(ring.Name) && Decision.HistoryBreak != Table.Break))
            ring.Release = Adopt(states[ring.Name].Release, rings[ring.Name]);

        End();
        (Decision.HistoryBreak, Decision.Epoch) = (Table.Break, Table.Epoch.Number);
        if (Decision.Releases.LastOrDefault(static release => release.State == State.InProgress) is { } unfinished)
        {
            (Decision.Phase, Decision.Release, Decision.Judgement) = (ReleasePhase.Interrupted, unfinished.Id, null);
            Log(ReleaseEvent.Types.Kind.Interrupted);
        }
    }

    /// <summary>
    /// Returns the release that a ring should serve after recovery. The ring keeps its current release if that is unfinished, and otherwise
    /// gets the last completed one. If the staged table has lost the unfinished release, rebuilds it from the ring's content.
    /// </summary>
    private long Adopt(Release held, StagedView ring)
    {
        if (held.Id <= Decision.Stable || Decision.Aborted.Contains(held.Id))
            return Decision.Stable;
        return Decision.Find(held.Id)?.Id
            ?? Add(new Release(held) { State = State.InProgress }, ContentChanges.Between(Table.Keys, ring.Keys));
    }
}
