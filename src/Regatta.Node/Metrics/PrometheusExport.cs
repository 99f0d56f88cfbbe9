using System.Diagnostics.Metrics;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Http;
using Microsoft.Extensions.Configuration;
using Microsoft.Extensions.DependencyInjection;
using OpenTelemetry;
using OpenTelemetry.Metrics;

namespace Regatta.Node.Metrics;

/// <summary>
/// Writes a selected set of metrics in Prometheus' text format, using OpenTelemetry's exporter. Collects them until it is disposed.
/// </summary>
internal sealed class PrometheusExport : IDisposable
{
    private static readonly ServiceProvider NoServices = new ServiceCollection().BuildServiceProvider();

    private readonly MeterProvider _provider;
    private readonly RequestDelegate _scrape;

    /// <param name="maxSeries">Returns how many time series to allocate for an instrument, or 0 to leave the instrument out.</param>
    public PrometheusExport(string[] meters, Func<Instrument, int> maxSeries)
    {
        _provider = Sdk.CreateMeterProviderBuilder()
            // Use an empty configuration. By default the SDK reads environment variables, and OTEL_SDK_DISABLED would leave /metrics empty.
            .ConfigureServices(static services => services.AddSingleton<IConfiguration>(new ConfigurationBuilder().Build()))
            .AddMeter(meters)
            .AddView(instrument => maxSeries(instrument) is > 0 and var limit
                ? new MetricStreamConfiguration { CardinalityLimit = limit }
                : MetricStreamConfiguration.Drop)
            .AddPrometheusExporter(static options =>
                (options.ScrapeResponseCacheDurationMilliseconds, options.ScopeInfoEnabled, options.TargetInfoEnabled) = (0, false, false))
            .Build();
        _scrape = new ApplicationBuilder(NoServices)
            .UseOpenTelemetryPrometheusScrapingEndpoint(_provider, static _ => true, null, null, null).Build();
    }

    /// <summary>Appends the current values in Prometheus' text format, version 0.0.4. Thread-safe.</summary>
    /// <returns>False if the exporter failed.</returns>
    public async Task<bool> TryWriteAsync(MemoryStream text)
    {
        // Scrape with a synthetic request instead of the client's. The client might ask for OpenMetrics, which has different series, and a
        // slow client would block other scrapes.
        DefaultHttpContext scrape = new() { Response = { Body = text } };
        await _scrape(scrape);
        return scrape.Response.StatusCode == StatusCodes.Status200OK;
    }

    public void Dispose() => _provider.Dispose();
}
