using System.Collections.Concurrent;
using System.Diagnostics;
using Grpc.Core;

namespace Regatta.Api.Transport;

/// <summary>Counts calls by method, for /metrics. Plain counters: the tags of a metrics library cost more than a point read.</summary>
internal sealed class CallStatistics
{
    private readonly ConcurrentDictionary<string, MethodStatistics> _methods = new(StringComparer.Ordinal);

    public IEnumerable<MethodStatistics> Methods => _methods.Values.OrderBy(method => method.Service + method.Name, StringComparer.Ordinal);

    public MethodStatistics Of(IMethod method) =>
        _methods.GetOrAdd(method.FullName, _ => new MethodStatistics(method.ServiceName, method.Name));
}

/// <summary>The calls of one method since the node started. Thread-safe.</summary>
internal sealed class MethodStatistics(string service, string name)
{
    /// <summary>Upper bounds in seconds, the same as Go Regatta's; a last bucket without bound follows.</summary>
    public static readonly double[] Bounds = [.0001, .001, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 30];

    private readonly long[] _handled = new long[17];
    private long _started;

    public string Service { get; } = service;

    public string Name { get; } = name;

    public long StartedCount => Interlocked.Read(ref _started);

    /// <summary>Calls that have ended.</summary>
    public DurationHistogram Durations { get; } = new(Bounds);

    /// <returns>The timestamp for <see cref="Handled"/>.</returns>
    public long Started()
    {
        Interlocked.Increment(ref _started);
        return Stopwatch.GetTimestamp();
    }

    public void Handled(StatusCode code, long started)
    {
        Interlocked.Increment(ref _handled[(int)code]);
        Durations.Record(Stopwatch.GetElapsedTime(started).TotalSeconds);
    }

    public long HandledCount(StatusCode code) => Interlocked.Read(ref _handled[(int)code]);
}
