using System.Collections.Concurrent;
using System.Diagnostics;
using System.Diagnostics.Metrics;
using Grpc.Core;

namespace Regatta.Api.Transport;

/// <summary>
/// The metrics of gRPC calls (counts and durations), with the same names and histogram buckets as Go Regatta (jamf/regatta). Thread-safe.
/// </summary>
/// <remarks>
/// Counting a call only increments an integer; the labels are attached when metrics are collected. Only the duration histogram pays the
/// cost of processing labels on every call.
/// </remarks>
internal sealed class CallStatistics
{
    public const string MeterName = "Regatta.Api";

    private readonly ConcurrentDictionary<string, MethodStatistics> _methods = new(StringComparer.Ordinal);
    private readonly Histogram<double> _durations;

    public CallStatistics(Meter meter)
    {
        meter.CreateObservableCounter(
            "grpc_server_started", () => _methods.Values.Select(static method => method.MeasureStarted()), null, "Calls started.");
        meter.CreateObservableCounter("grpc_server_handled", () => _methods.Values.SelectMany(static method => method.MeasureHandled()),
            null, "Calls completed, by status code.");
        _durations = meter.CreateHistogram<double>("grpc_server_handling", "s", "Time from the last byte of a request to its status.",
            tags: null, new() { HistogramBucketBoundaries = [.0001, .001, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 30] });
    }

    public MethodStatistics Of(IMethod method) => _methods.GetOrAdd(method.FullName, _ => new MethodStatistics(method, _durations));
}

/// <summary>Counts and times the calls of one gRPC method since the node started. Thread-safe.</summary>
internal sealed class MethodStatistics(IMethod method, Histogram<double> durations)
{
    private readonly KeyValuePair<string, object?>[] _tags = [new("grpc_method", method.Name), new("grpc_service", method.ServiceName)];
    private readonly long[] _handled = new long[17];
    private long _started;

    /// <summary>Records that a call has started.</summary>
    /// <returns>The start timestamp, to pass to <see cref="Handled"/> when the call ends.</returns>
    public long Started()
    {
        Interlocked.Increment(ref _started);
        return Stopwatch.GetTimestamp();
    }

    public void Handled(StatusCode code, long started)
    {
        Interlocked.Increment(ref _handled[(int)code]);
        durations.Record(Stopwatch.GetElapsedTime(started).TotalSeconds, _tags);
    }

    public Measurement<long> MeasureStarted() => new(Interlocked.Read(ref _started), _tags);

    /// <summary>Returns the number of completed calls for each status code that has occurred.</summary>
    public IEnumerable<Measurement<long>> MeasureHandled() =>
        from code in Enum.GetValues<StatusCode>()
        let count = Interlocked.Read(ref _handled[(int)code])
        where count > 0
        select new Measurement<long>(count, [new("grpc_code", code.ToString()), .. _tags]);
}
