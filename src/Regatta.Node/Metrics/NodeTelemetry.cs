using Regatta.Api.Transport;
using Regatta.Server.Operations.Health;
using Regatta.Tables;

namespace Regatta.Node.Metrics;

/// <summary>
/// The values that a program which hosts nodes needs to set up OpenTelemetry: trace source names, meter names and Regatta's version.
/// </summary>
public static class NodeTelemetry
{
    /// <summary>The meter of the Raft log and the transport. If several nodes share a process, it has their sums.</summary>
    internal const string ProcessMeter = "Regatta";

    /// <summary>Names of the sources of spans: calls, and what follower sites replicate.</summary>
    public static IReadOnlyList<string> TraceSources { get; } = [CallSpans.SourceName, TracedWrites.SourceName];

    /// <summary>Names of the meters. The web server's has the durations of calls.</summary>
    public static IReadOnlyList<string> Meters { get; } =
        [ProcessMeter, NodeMetrics.MeterName, FollowingMetrics.MeterName, "Microsoft.AspNetCore.Hosting"];

    /// <summary>The version of the nodes, with the commit that they were built from.</summary>
    public static string Version => NodeStatus.Version;
}
