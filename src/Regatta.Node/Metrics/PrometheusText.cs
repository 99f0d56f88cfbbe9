using System.Diagnostics.Metrics;
using System.Globalization;
using System.Text;

namespace Regatta.Node.Metrics;

/// <summary>
/// Writes a meter's observable instruments in Prometheus' text format, version 0.0.4. Counters and histograms:
/// <see cref="ProcessMetrics"/>. Thread-safe: each call has its own listener.
/// </summary>
internal static class PrometheusText
{
    public const string ContentType = "text/plain; version=0.0.4; charset=utf-8";

    public static void Write(Meter meter, StringBuilder text)
    {
        SortedDictionary<string, StringBuilder> families = new(StringComparer.Ordinal);
        using MeterListener listener = new();
        listener.InstrumentPublished = (instrument, self) =>
        {
            if (ReferenceEquals(instrument.Meter, meter))
                self.EnableMeasurementEvents(instrument);
        };
        listener.SetMeasurementEventCallback<long>(
            (instrument, value, tags, _) => Append(Family(families, instrument), instrument.Name, tags, value));
        listener.SetMeasurementEventCallback<double>(
            (instrument, value, tags, _) => Append(Family(families, instrument), instrument.Name, tags, value));
        listener.SetMeasurementEventCallback<int>(
            (instrument, value, tags, _) => Append(Family(families, instrument), instrument.Name, tags, value));
        listener.Start();
        listener.RecordObservableInstruments();
        foreach (StringBuilder family in families.Values)
            text.Append(family);
    }

    /// <summary>
    /// An instrument's Prometheus name, with its unit: <c>regatta.log.sync.duration</c> in <c>s</c> becomes
    /// <c>regatta_log_sync_duration_seconds</c>.
    /// </summary>
    public static string NameOf(Instrument instrument)
    {
        string name = instrument.Name.Replace('.', '_');
        string suffix = instrument.Unit switch { "s" => "_seconds", "By" => "_bytes", _ => "" };
        return name.EndsWith(suffix, StringComparison.Ordinal) ? name : name + suffix;
    }

    public static void Header(StringBuilder text, string name, string type, string help) =>
        text.Append(CultureInfo.InvariantCulture, $"# HELP {name} {help}\n# TYPE {name} {type}\n");

    /// <param name="value">Value of a label; quotes, backslashes and line ends are escaped.</param>
    public static string Escape(string value) =>
        value.Replace("\\", "\\\\", StringComparison.Ordinal).Replace("\"", "\\\"", StringComparison.Ordinal)
            .Replace("\n", "\\n", StringComparison.Ordinal);

    /// <summary>One value with its labels, as a line.</summary>
    public static void Append(StringBuilder text, string name, ReadOnlySpan<KeyValuePair<string, object?>> tags, double value) =>
        Append(text, name, tags, double.IsPositiveInfinity(value) ? "+Inf" : value.ToString("0.######", CultureInfo.InvariantCulture));

    private static void Append(StringBuilder text, string name, ReadOnlySpan<KeyValuePair<string, object?>> tags, long value) =>
        Append(text, name, tags, value.ToString(CultureInfo.InvariantCulture));

    private static StringBuilder Family(SortedDictionary<string, StringBuilder> families, Instrument instrument)
    {
        if (!families.TryGetValue(instrument.Name, out StringBuilder? family))
        {
            families[instrument.Name] = family = new StringBuilder();
            Header(family, instrument.Name, "gauge", instrument.Description ?? "");
        }
        return family;
    }

    private static void Append(StringBuilder text, string name, ReadOnlySpan<KeyValuePair<string, object?>> tags, string value)
    {
        text.Append(name);
        for (int i = 0; i < tags.Length; i++)
            text.Append(CultureInfo.InvariantCulture, $"{(i == 0 ? '{' : ',')}{tags[i].Key}=\"{Escape(tags[i].Value?.ToString() ?? "")}\"");
        text.Append(CultureInfo.InvariantCulture, $"{(tags.Length > 0 ? "}" : "")} {value}\n");
    }
}
