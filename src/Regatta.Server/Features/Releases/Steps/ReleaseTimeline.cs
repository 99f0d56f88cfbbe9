using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using EventKind = Regatta.Protocol.V1Ext.ReleaseEvent.Types.Kind;

namespace Regatta.Server.Features.Releases.Steps;

/// <summary>
/// A table's release log as people read it. The stored log, which webhooks get, has every step under the ring that the release was in.
/// There, a ring that waits for approval passes a second time, when its evidence is checked again after the approval.
/// </summary>
internal static class ReleaseTimeline
{
    /// <summary>Lists a ring's pass once, an approval under the ring that it opens, and a hotfix with its keys. Oldest first.</summary>
    public static IEnumerable<ReleaseEvent> GetEvents(Decision decision)
    {
        (long Release, string Ring)? lastPass = null;
        foreach (ReleaseEvent entry in decision.Log)
        {
            if (entry.Kind == EventKind.Passed && lastPass == (entry.Release, entry.Ring))
                continue;
            if (entry.Kind is EventKind.Passed or EventKind.Promoted)
                lastPass = (entry.Release, entry.Ring);
            // The ring bakes again afterwards, so its next pass is a new one.
            if (entry.Kind is EventKind.Paused or EventKind.Interrupted)
                lastPass = null;
            yield return entry.Kind switch
            {
                EventKind.Approved => new ReleaseEvent(entry) { Ring = FindOpenedRing(decision, entry) },
                EventKind.Hotfixed or EventKind.Lifted => HotfixEventKeys.Describe(decision, entry),
                _ => entry,
            };
        }
    }

    /// <returns>Empty if the release never entered that ring, and its plan has been replaced.</returns>
    private static string FindOpenedRing(Decision decision, ReleaseEvent approval)
    {
        IEnumerable<string> rings = GetRingOrder(decision, approval);
        // An approval from before the first ring has no ring.
        return rings.Prepend("").SkipWhile(ring => ring != approval.Ring).FirstOrDefault(ring => ring != approval.Ring, "");
    }

    /// <summary>The rings of the plan. If that was replaced after the approval, the rings that the log shows for the release.</summary>
    private static IEnumerable<string> GetRingOrder(Decision decision, ReleaseEvent approval)
    {
        IEnumerable<ReleaseEvent> later = decision.Log.Where(entry => entry.Sequence > approval.Sequence);
        bool hasSamePlan = later.All(static entry => entry.Kind != EventKind.Planned);
        if (hasSamePlan)
            return decision.Plan.Rings.Select(static ring => ring.Name);
        return later.TakeWhile(entry => entry.Release == approval.Release && entry.Kind != EventKind.Interrupted)
            .Select(static entry => entry.Ring).Prepend(approval.Ring);
    }
}
