using OpenTelemetry;
using OpenTelemetry.Exporter;
using OpenTelemetry.Metrics;
using OpenTelemetry.Resources;
using OpenTelemetry.Trace;
using Regatta.Node.Metrics;
using Regatta.Node.Options;

namespace Regatta.Cli.Nodes;

internal sealed class TelemetryExporter : IDisposable
{
    private readonly TracerProvider _traces;
    private readonly MeterProvider _metrics;

    private TelemetryExporter(NodeOptions options, Uri collector)
    {
        ResourceBuilder resource = ResourceBuilder.CreateDefault().AddService(
            "regatta", serviceVersion: NodeTelemetry.Version, serviceInstanceId: $"{options.ClusterName}/{options.EffectiveNodeName}")
            .AddAttributes([new("regatta.site", options.ClusterName)]);
        _traces = Sdk.CreateTracerProviderBuilder()
            .SetResourceBuilder(resource)
            .SetSampler(new ParentBasedSampler(new TraceIdRatioBasedSampler(options.TracePercent / 100.0)))
            .AddSource([.. NodeTelemetry.TraceSources])
            .AddOtlpExporter(exporter => ConfigureExporter(exporter, collector, "v1/traces"))
            .Build();
        _metrics = Sdk.CreateMeterProviderBuilder()
            .SetResourceBuilder(resource)
            .AddMeter([.. NodeTelemetry.MeterNames])
            .AddOtlpExporter(exporter => ConfigureExporter(exporter, collector, "v1/metrics"))
            .Build();
    }

    /// <returns>Null if no collector is configured. Disposing the result flushes pending data, which can take seconds.</returns>
    public static TelemetryExporter? StartIfConfigured(NodeOptions options) =>
        options.TelemetryEndpoint is { } collector ? new TelemetryExporter(options, collector) : null;

    public void Dispose()
    {
        _traces.Dispose();
        _metrics.Dispose();
    }

    private static void ConfigureExporter(OtlpExporterOptions exporter, Uri collector, string path)
    {
        exporter.Protocol = OtlpExportProtocol.HttpProtobuf;
        exporter.Endpoint = new Uri($"{collector.ToString().TrimEnd('/')}/{path}");
    }
}
