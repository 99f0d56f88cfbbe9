using System.Diagnostics.Metrics;
using System.Text;
using System.Text.RegularExpressions;
using Microsoft.AspNetCore.Http;
using Regatta.Api.Http;
using Regatta.Api.Transport;
using Regatta.Server.Catalogue;

namespace Regatta.Node.Metrics;

/// <summary>
/// Serves /metrics in Prometheus format: this node's metrics and the process-wide ones (the meter <c>Regatta</c>). Thread-safe.
/// </summary>
/// <remarks>
/// An OpenTelemetry exporter allocates all its time series in advance and never frees one. So each scrape creates a new exporter for the
/// observable instruments (those read on demand), sized for the current number of tables.
/// </remarks>
internal sealed partial class MetricsEndpoint(
    PrometheusExport recorded, IMeterFactory meters, NodeMetrics node, FollowingMetrics following, ServedTables served)
{
    // The number of time series to allocate for a metric, in addition to one per table. They leave room for other labels, and for tables
    // that are created during a scrape.
    private const int SpareSeries = 100;

    // The number of time series to allocate for call metrics, which have one for each gRPC method and status code.
    private const int CallSeries = 2000;

    private static readonly string[] Meters =
        [NodeTelemetry.ProcessMeter, CallStatistics.MeterName, NodeMetrics.MeterName, FollowingMetrics.MeterName];

    /// <summary>
    /// Creates the exporter for instruments that record values as they occur, such as histograms. It lives as long as the node.
    /// </summary>
    public static PrometheusExport Recorded(IMeterFactory meters) =>
        new(Meters, instrument => instrument.IsObservable ? 0 : MostSeries(instrument, meters, tables: 0));

    public async Task ServeAsync(HttpContext http)
    {
        if (await ReadAsync() is not { } text)
        {
            http.Response.StatusCode = StatusCodes.Status500InternalServerError;
            return;
        }
        http.Response.ContentType = "text/plain; version=0.0.4; charset=utf-8";
        await HttpCompression.SendAsync(http, Encoding.UTF8.GetBytes(text));
    }

    /// <summary>Returns the text of /metrics, or null if an exporter fails.</summary>
    public async Task<string?> ReadAsync()
    {
        node.Renew();
        following.Renew();
        TouchCounters();
        using MemoryStream text = new();
        return await TryWriteObservedAsync(text) && await recorded.TryWriteAsync(text)
            ? EmptyLabels().Replace(Encoding.UTF8.GetString(text.GetBuffer(), 0, (int)text.Length), "$1")
            : null;
    }

    // Matches the empty braces in the exporter's "name{} 1", so that we can remove them. Simple parsers, such as the one in `etcdctl check
    // datascale`, need "name 1".
    [GeneratedRegex(@"^(\w+)\{\}", RegexOptions.Multiline)]
    private static partial Regex EmptyLabels();

    private static int MostSeries(Instrument instrument, IMeterFactory own, int tables) => instrument.Meter.Name switch
    {
        NodeTelemetry.ProcessMeter => SpareSeries,
        _ when instrument.Meter.Scope != own => 0,
        CallStatistics.MeterName => CallSeries,
        FollowingMetrics.MeterName => (tables + SpareSeries) * FollowingMetrics.States.Length,
        _ => tables + SpareSeries,
    };

    // Adds zero to each process-wide counter, so that it is exported before its first increment. Otherwise the exporter would omit it, and
    // Prometheus' rate() would miss that increment.
    private static void TouchCounters()
    {
        using MeterListener listener = new();
        listener.InstrumentPublished = static (instrument, _) =>
        {
            if (instrument is Counter<long> { Meter.Name: NodeTelemetry.ProcessMeter } counter)
                counter.Add(0);
        };
        listener.Start();
    }

    private async Task<bool> TryWriteObservedAsync(MemoryStream text)
    {
        int tables = served.Snapshot.Tables.Count;
        using PrometheusExport observed = new(Meters, instrument => instrument.IsObservable ? MostSeries(instrument, meters, tables) : 0);
        return await observed.TryWriteAsync(text);
    }
}
