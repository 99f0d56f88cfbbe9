using System.Diagnostics;
using System.Diagnostics.Metrics;
using System.Text.Json;
using Grpc.Core;
using Regatta.Protocol.Channels;

namespace Regatta.Client;

/// <summary>
/// Defines the client's activity source and metrics, both named <c>Regatta.Client</c>. Names and units follow OpenTelemetry's conventions
/// for database clients; docs/how-to/dotnet.md lists them.
/// </summary>
internal static class ClientTelemetry
{
    private const string Name = "Regatta.Client";

    private static readonly Meter Meter = new(Name);

    public static readonly ActivitySource Source = new(Name);

    public static readonly Histogram<double> CallDuration = Meter.CreateHistogram(
        "db.client.operation.duration",
        "s",
        "Duration of calls, over all nodes that were tried.",
        tags: null,
        new InstrumentAdvice<double> { HistogramBucketBoundaries = [0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1, 5, 10] });

    public static readonly Histogram<double> ReadStaleness = Meter.CreateHistogram(
        "regatta.client.read.staleness",
        "s",
        "Upper bound of the age of answers to reads.",
        tags: null,
        new InstrumentAdvice<double> { HistogramBucketBoundaries = [0.01, 0.05, 0.1, 0.5, 1, 5, 10, 60, 600] });

    private static readonly Counter<long> Failovers = Meter.CreateCounter<long>(
        "regatta.client.failovers", "{failover}", "Calls and watches that a node failed, so that the client went on to the next one.");

    /// <summary>
    /// The number of active watches. Maintained even without a metrics listener, so that one attached later sees the right value.
    /// </summary>
    private static long _activeWatchCount;

    static ClientTelemetry() => Meter.CreateObservableUpDownCounter(
        "regatta.client.watches", static () => Volatile.Read(ref _activeWatchCount), "{watch}", "Watches under way.");

    /// <param name="delta">1 when a watch begins, -1 when it ends.</param>
    public static void AddActiveWatches(int delta) => Interlocked.Add(ref _activeWatchCount, delta);

    public static void RecordFailover(ChannelRoute from, RpcException cause)
    {
        if (Failovers.Enabled)
            Failovers.Add(1, GetFailoverTags(from, cause));
    }

    public static TagList GetFailoverTags(ChannelRoute node, RpcException cause) =>
        new()
        {
            { "server.address", node.Address.IdnHost }, { "server.port", node.Address.Port },
            { "error.type", GetStatusName(cause.StatusCode) },
        };

    /// <summary>Returns the status code's name in the gRPC specification, such as DEADLINE_EXCEEDED.</summary>
    public static string GetStatusName(StatusCode status) => JsonNamingPolicy.SnakeCaseUpper.ConvertName(status.ToString());
}
