using Regatta.Api.Transport;
using Regatta.Server;
using Regatta.Tables;

namespace Regatta.Node.Metrics;

public static class NodeTelemetry
{
    /// <summary>The name of the meter for the Raft log and the transport. Its values are totals over all nodes in the process.</summary>
    internal const string ProcessMeterName = "Regatta";

    /// <summary>The names of the activity sources: one for API calls, and one for the writes that follower sites replicate.</summary>
    public static IReadOnlyList<string> TraceSources { get; } = [CallTracing.SourceName, TracedWrites.SourceName];

    /// <summary>The names of the meters to export. The ASP.NET Core meter provides the durations of calls.</summary>
    public static IReadOnlyList<string> MeterNames { get; } =
        [ProcessMeterName, NodeMetrics.MeterName, ReplicationMetrics.MeterName, "Microsoft.AspNetCore.Hosting"];

    /// <summary>Regatta's version, including the commit that it was built from.</summary>
    public static string Version => ServerVersion.Current;
}
