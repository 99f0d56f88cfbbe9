using Regatta.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using Regatta.Server.Releases.Steps;
using Regatta.Server.Sites;

namespace Regatta.Server.Releases;

/// <summary>Summarizes staged tables for metrics and <c>regatta status</c>, from this node's copies. Thread-safe.</summary>
internal sealed class ReleaseHealth(StagedTables staged, RingUpdates rings, SiteLeadership leadership, TimeProvider time)
{
    /// <summary>
    /// Returns the release progress of all staged tables. Empty at a follower site, which could otherwise keep reporting a long-finished
    /// release while it is cut off.
    /// </summary>
    public IEnumerable<ReleaseProgress> All() => leadership.Leads ? staged.All.Select(ProgressOf).OfType<ReleaseProgress>() : [];

    public IEnumerable<HealthFinding> StuckReleases() => All().Select(static one => one.Finding()).OfType<HealthFinding>();

    private ReleaseProgress? ProgressOf(ServedTable table)
    {
        try
        {
            return staged.DecisionOf(table) is { } decision && !RingTables.IsBeingRemoved(table, decision)
                ? new(decision, decision.Rings.FirstOrDefault(ring => !rings.Agrees(table, decision, ring))?.Name, time.GetUtcNow())
                : null;
        }
        catch (TableClosedException)
        {
            // A snapshot is replacing the table.
            return null;
        }
    }
}
