using System.Collections.Concurrent;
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
internal sealed class GrpcCallMetrics
{
    public const string MeterName = "Regatta.Api";

    private readonly ConcurrentDictionary<string, GrpcMethodMetrics> _methods = new(StringComparer.Ordinal);
    private readonly Histogram<double> _durations;

    public GrpcCallMetrics(Meter meter)
    {
        meter.CreateObservableCounter(
            "grpc_server_started", () => _methods.Values.Select(static method => method.ObserveStartedCount()), null, "Calls started.");
        meter.CreateObservableCounter("grpc_server_handled",
            () => _methods.Values.SelectMany(static method => method.ObserveHandledCounts()), null, "Calls completed, by status code.");
        _durations = meter.CreateHistogram<double>("grpc_server_handling", "s", "Time from the last byte of a request to its status.",
            tags: null, new() { HistogramBucketBoundaries = [.0001, .001, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 30] });
    }

    public GrpcMethodMetrics ForMethod(IMethod method) =>
        _methods.GetOrAdd(method.FullName, _ => new GrpcMethodMetrics(method, _durations));
}

/// <summary>Thread-safe.</summary>
internal sealed class GrpcMethodMetrics(IMethod method, Histogram<double> durations)
{
    private readonly KeyValuePair<string, object?>[] _tags = [new("grpc_method", method.Name), new("grpc_service", method.ServiceName)];
    private readonly long[] _handledCountsByStatus = new long[17];
    private long _startedCount;

    public void RecordStarted() => Interlocked.Increment(ref _startedCount);

    public void RecordHandled(StatusCode code, TimeSpan elapsed)
    {
        Interlocked.Increment(ref _handledCountsByStatus[(int)code]);
        durations.Record(elapsed.TotalSeconds, _tags);
    }

    public Measurement<long> ObserveStartedCount() => new(Interlocked.Read(ref _startedCount), _tags);

    public IEnumerable<Measurement<long>> ObserveHandledCounts() =>
        from code in Enum.GetValues<StatusCode>()
        let count = Interlocked.Read(ref _handledCountsByStatus[(int)code])
        where count > 0
        select new Measurement<long>(count, [new("grpc_code", code.ToString()), .. _tags]);
}
