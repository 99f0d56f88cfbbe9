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
    /// Whether the table was restored or the leader site has changed. If so, <see cref="Recover"/> is the only step allowed.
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
        // Give this decision a higher revision (Mark) than any that a ring has applied, because rings ignore older decisions. A ring can be
        // ahead if the lost leader site's clock was ahead, since revisions jump to a clock-based value.
        Decision.Mark = Math.Max(Decision.Mark, Table.Staging.After(states.Values.Select(static state => state.Mark).Append(above).Max()));
        MarkAborted(
            [.. states.Values.SelectMany(static state => state.Aborted).Union(aborted).Where(id => id > Decision.Stable)],
            "the reason was lost in a restore or a promotion");

        // Recover only hotfixes newer than the stable release. An older one that is missing here was superseded by a release.
        foreach (Hotfix fix in states.Values.SelectMany(static state => state.Hotfixes).Where(fix => fix.Id > Decision.Stable))
        {
            if (!Decision.Hotfixes.Any(known => known.Key == fix.Key && known.Id >= fix.Id))
                Override(fix);
        }

        // Commit the recovered hotfixes first, because Adopt reconstructs lost releases by comparing the rings with the table's keys.
        if (_writes.Count > 0)
            return;
        // After a history break, derive each ring's target from the release that it actually holds. A planned promotion loses nothing, so
        // it leaves the targets unchanged.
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

    /// <returns>The release that the ring should hold.</returns>
    private long Adopt(Release held, StagedView ring)
    {
        if (held.Id <= Decision.Stable || Decision.Aborted.Contains(held.Id))
            return Decision.Stable;
        return Decision.Find(held.Id)?.Id
            ?? Add(new Release(held) { State = State.InProgress }, ContentChanges.Between(Table.Keys, ring.Keys));
    }
}
