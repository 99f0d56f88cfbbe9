using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using State = Regatta.Protocol.V1Ext.Release.Types.State;

namespace Regatta.Server.Releases.Steps;

// After a forced promotion, each table may have lost a different part of its history. The rings can then know more than the decision.
internal sealed partial class NextDecision
{
    /// <summary>The table was restored or promoted. Only <see cref="Recover"/> is allowed.</summary>
    public bool NeedsRecovery => Decision.NeedsRecovery(Table.Break, Table.Epoch);

    /// <summary>Merges what the rings know, and interrupts any unfinished release. Repeat while <see cref="NeedsRecovery"/>.</summary>
    /// <param name="rings">The rings that exist, by name, read after their own history breaks.</param>
    /// <param name="aborted">Further aborted releases: those known to rings from before a restore.</param>
    /// <param name="above">As for <see cref="SetPlan"/>.</param>
    public void Recover(IReadOnlyDictionary<string, StagedView> rings, IEnumerable<long> aborted, long above)
    {
        Dictionary<string, RingState> states = rings.ToDictionary(static ring => ring.Key, static ring => ring.Value.ReadRingState());
        // A ring ignores lower marks than its own, and may have that from a lost leader site whose clock was ahead.
        Decision.Mark = Math.Max(Decision.Mark, Table.Staging.After(states.Values.Select(static state => state.Mark).Append(above).Max()));
        MarkAborted(
            [.. states.Values.SelectMany(static state => state.Aborted).Union(aborted).Where(id => id > Decision.Stable)],
            "the reason was lost in a restore or a promotion");

        // Older hotfixes that the decision lacks were ended by a release.
        foreach (Hotfix fix in states.Values.SelectMany(static state => state.Hotfixes).Where(fix => fix.Id > Decision.Stable))
        {
            if (!Decision.Hotfixes.Any(known => known.Key == fix.Key && known.Id >= fix.Id))
                Override(fix);
        }

        // Unknown releases are compared with the table's keys, so the hotfixes must be committed first.
        if (_writes.Count > 0)
            return;
        // A planned promotion loses nothing, so the targets stay.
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
