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
    PrometheusExport recorded, IMeterFactory meters, NodeMetrics node, ReplicationMetrics replication, ServedTables served)
{
    // The number of time series to allocate for a metric, in addition to one per table. They leave room for other labels, and for tables
    // that are created during a scrape.
    private const int SpareSeriesPerMetric = 100;

    // The number of time series to allocate for call metrics, which have one for each gRPC method and status code.
    private const int MaxCallMetricSeries = 2000;

    private static readonly string[] MeterNames =
        [NodeTelemetry.ProcessMeterName, GrpcCallMetrics.MeterName, NodeMetrics.MeterName, ReplicationMetrics.MeterName];

    /// <summary>Creates the node's long-lived exporter, for instruments that record values as they occur, such as histograms.</summary>
    public static PrometheusExport CreateRecordingExport(IMeterFactory meters) =>
        new(MeterNames, instrument => instrument.IsObservable ? 0 : MaxSeries(instrument, meters, tableCount: 0));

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
        node.Refresh();
        replication.Refresh();
        TouchCounters();
        using MemoryStream text = new();
        if (await TryWriteObservedAsync(text) && await recorded.TryWriteAsync(text))
            return EmptyLabelsPattern().Replace(Encoding.UTF8.GetString(text.GetBuffer(), 0, (int)text.Length), "$1");
        return null;
    }

    // Matches the empty braces in the exporter's "name{} 1", so that we can remove them. Simple parsers, such as the one in `etcdctl check
    // datascale`, need "name 1".
    [GeneratedRegex(@"^(\w+)\{\}", RegexOptions.Multiline)]
    private static partial Regex EmptyLabelsPattern();

    private static int MaxSeries(Instrument instrument, IMeterFactory nodeMeters, int tableCount) => instrument.Meter.Name switch
    {
        NodeTelemetry.ProcessMeterName => SpareSeriesPerMetric,
        _ when instrument.Meter.Scope != nodeMeters => 0,
        GrpcCallMetrics.MeterName => MaxCallMetricSeries,
        ReplicationMetrics.MeterName => (tableCount + SpareSeriesPerMetric) * ReplicationMetrics.States.Length,
        _ => tableCount + SpareSeriesPerMetric,
    };

    // Adds zero to each process-wide counter, so that it is exported before its first increment. Otherwise the exporter would omit it, and
    // Prometheus' rate() would miss that increment.
    private static void TouchCounters()
    {
        using MeterListener listener = new();
        listener.InstrumentPublished = static (instrument, _) =>
        {
            if (instrument is Counter<long> { Meter.Name: NodeTelemetry.ProcessMeterName } counter)
                counter.Add(0);
        };
        listener.Start();
    }

    private async Task<bool> TryWriteObservedAsync(MemoryStream text)
    {
        int tableCount = served.Snapshot.Tables.Count;
        using PrometheusExport observed =
            new(MeterNames, instrument => instrument.IsObservable ? MaxSeries(instrument, meters, tableCount) : 0);
        return await observed.TryWriteAsync(text);
    }
}
