using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using Regatta.Server.Features.Releases.Records;
using Regatta.Server.Features.Releases.Steps;
using Regatta.Server.Operations.Diagnostics;

namespace Regatta.Server.Features.Releases;

/// <summary>Lists the latest steps of all releases, from this node's copies. Thread-safe.</summary>
internal sealed class ReleaseTimelineSource(StagedTables staged) : ITimelineSource
{
    private const int MaxEvents = 200;

    public IEnumerable<TimelineEvent> GetEvents() => staged.All
        .Where(ClusterEventTimeline.IsReadable)
        .SelectMany(GetEvents)
        .OrderByDescending(static entry => entry.TimeMs)
        .Take(MaxEvents);

    private IEnumerable<TimelineEvent> GetEvents(ServedTable table)
    {
        if (staged.GetDecision(table) is not { } decision)
            return [];
        return Enumerable.Reverse(ReleaseTimeline.GetEvents(decision))
            .Select(step => new TimelineEvent { TimeMs = step.TimeMs, Table = table.Name, Release = step });
    }
}
