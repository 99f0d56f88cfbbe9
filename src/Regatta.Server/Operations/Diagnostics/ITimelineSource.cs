using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Operations.Diagnostics;

/// <summary>Lists one subsystem's recent events for <see cref="ClusterEventTimeline"/>. Must be thread-safe.</summary>
internal interface ITimelineSource
{
    /// <summary>Returns the events, newest first. The caller may read all tables.</summary>
    IEnumerable<TimelineEvent> GetEvents();
}
