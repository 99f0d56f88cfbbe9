using System.Collections.Concurrent;
using System.Diagnostics.Metrics;
using System.Globalization;
using System.Text;
using Regatta.Api.Transport;

namespace Regatta.Node.Metrics;

/// <summary>
/// Collects the counters and histograms of the meter <c>Regatta</c>, and writes them in Prometheus' text format. The meter belongs to the
/// process: if several nodes share one, each reports the sum. Thread-safe.
/// </summary>
internal sealed class ProcessMetrics : IDisposable
{
    private const string MeterName = "Regatta";

    private readonly MeterListener _listener = new();
    private readonly ConcurrentDictionary<string, Family> _families = new(StringComparer.Ordinal);

    public ProcessMetrics()
    {
        _listener.InstrumentPublished = (instrument, listener) =>
        {
            if (instrument.Meter.Name == MeterName)
                listener.EnableMeasurementEvents(instrument, _families.GetOrAdd(instrument.Name, _ => Family.Of(instrument)));
        };
        _listener.SetMeasurementEventCallback<long>(static (_, value, _, family) => ((Counted)family!).Add(value));
        _listener.SetMeasurementEventCallback<double>(static (_, value, _, family) => ((Timed)family!).Histogram.Record(value));
        _listener.Start();
    }

    public void Write(StringBuilder text)
    {
        foreach (Family family in _families.Values.OrderBy(family => family.Name, StringComparer.Ordinal))
            family.Write(text);
    }

    public void Dispose() => _listener.Dispose();

    private abstract class Family(Instrument instrument, string suffix)
    {
        public string Name { get; } = PrometheusText.NameOf(instrument) + suffix;

        protected string Help { get; } = instrument.Description ?? "";

        public static Family Of(Instrument instrument) => instrument switch
        {
            Counter<long> => new Counted(instrument),
            Histogram<double> { Unit: "s" } durations => new Timed(durations),
            _ => throw new NotSupportedException($"Instrument {instrument.Name} is neither a counter nor a histogram of seconds."),
        };

        public abstract void Write(StringBuilder text);
    }

    private sealed class Counted(Instrument instrument) : Family(instrument, "_total")
    {
        private long _total;

        public void Add(long value) => Interlocked.Add(ref _total, value);

        public override void Write(StringBuilder text)
        {
            PrometheusText.Header(text, Name, "counter", Help);
            text.Append(CultureInfo.InvariantCulture, $"{Name} {Interlocked.Read(ref _total)}\n");
        }
    }

    private sealed class Timed(Histogram<double> durations) : Family(durations, "")
    {
        public DurationHistogram Histogram { get; } = new(durations.Advice?.HistogramBucketBoundaries ?? MethodStatistics.Bounds);

        public override void Write(StringBuilder text)
        {
            PrometheusText.Header(text, Name, "histogram", Help);
            Histogram.Write(text, Name, "");
        }
    }
}
