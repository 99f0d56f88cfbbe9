using System.Globalization;
using System.Text;
using System.Text.Json;

namespace Regatta.Benchmarks.Load;

/// <summary>The outcome of one run.</summary>
/// <param name="Usage">Of the servers during the measurement: CPU time used, memory at the end; null: it was not asked for.</param>
/// <param name="Lag">Null: it was not asked for.</param>
internal sealed record LoadResult(
    LoadOperation Operation, int Callers, double Seconds, LatencyHistogram Latencies, int Errors, int Misses, string? FirstError,
    ServerUsage? Usage, LatencyHistogram? Lag)
{
    private static readonly CompositeFormat Columns = CompositeFormat.Parse(
        "{0,-18}{1,8}{2,12}{3,10}{4,10}{5,10}{6,10}{7,10}{8,10}{9,10}{10,9}{11,9}");

    public static string Heading => Row(
        "operation", "callers", "calls/s", "p50 ms", "p99 ms", "max ms", "CPU us", "memory MB", "lag p50", "lag p99", "errors", "misses");

    public double PerSecond => Latencies.Count / Seconds;

    private double? CpuPerCall => Usage?.Cpu.TotalMicroseconds / Math.Max(1, Latencies.Count);

    public string ToRow() => Row(
        Name(Operation), Callers, Format(PerSecond, 0), Format(Latencies.PercentileMs(0.5), 2), Format(Latencies.PercentileMs(0.99), 2),
        Format(Latencies.MaxMs, 1),
        Format(CpuPerCall, 1), Format(Usage?.MemoryBytes / 1e6, 0), Format(Lag?.PercentileMs(0.5), 2), Format(Lag?.PercentileMs(0.99), 2),
        Errors, Misses);

    public string ToJson(string label) => JsonSerializer.Serialize(new
    {
        label,
        operation = Name(Operation),
        callers = Callers,
        calls_per_second = Math.Round(PerSecond),
        latency_ms = Percentiles(Latencies),
        server_cpu_us_per_call = Rounded(CpuPerCall),
        server_memory_mb = Rounded(Usage?.MemoryBytes / 1e6),
        lag_ms = Lag is null ? null : Percentiles(Lag),
        errors = Errors,
        misses = Misses,
        first_error = FirstError,
    });

    private static string Name(LoadOperation operation) =>
        operation == LoadOperation.LinearizableGet ? "linearizable-get" : operation == LoadOperation.Get ? "get" : "put";

    private static object Percentiles(LatencyHistogram latencies) =>
        new { p50 = Rounded(latencies.PercentileMs(0.5)), p99 = Rounded(latencies.PercentileMs(0.99)), max = Rounded(latencies.MaxMs) };

    private static double? Rounded(double? value) => value is { } number ? Math.Round(number, 3) : null;

    private static string Format(double? value, int digits) => value?.ToString($"F{digits}", CultureInfo.InvariantCulture) ?? "-";

    private static string Row(params object[] cells) => string.Format(CultureInfo.InvariantCulture, Columns, cells).TrimEnd();
}
