using System.Globalization;
using System.Text;

namespace Regatta.Api.Transport;

/// <summary>A histogram of durations in Prometheus' form. Thread-safe.</summary>
/// <param name="bounds">Upper bounds in seconds, inclusive and ascending; a last bucket without a bound follows.</param>
internal sealed class DurationHistogram(IReadOnlyList<double> bounds)
{
    private const double NanosecondsPerSecond = 1e9;

    private readonly long[] _buckets = new long[bounds.Count + 1];
    private long _nanoseconds;

    public void Record(double seconds)
    {
        int bucket = 0;
        while (bucket < bounds.Count && seconds > bounds[bucket])
            bucket++;
        Interlocked.Add(ref _nanoseconds, (long)(seconds * NanosecondsPerSecond));
        Interlocked.Increment(ref _buckets[bucket]);
    }

    /// <summary>Writes one series: a line for each bucket, then sum and count. The count always equals that of the last bucket.</summary>
    /// <param name="labels">The text between the braces; empty: no labels.</param>
    public void Write(StringBuilder text, string name, string labels)
    {
        string more = labels.Length > 0 ? labels + "," : "";
        string all = labels.Length > 0 ? $"{{{labels}}}" : "";
        long count = 0;
        for (int i = 0; i < _buckets.Length; i++)
        {
            count += Interlocked.Read(ref _buckets[i]);
            string bound = i < bounds.Count ? bounds[i].ToString(CultureInfo.InvariantCulture) : "+Inf";
            text.Append(CultureInfo.InvariantCulture, $"{name}_bucket{{{more}le=\"{bound}\"}} {count}\n");
        }

        text.Append(CultureInfo.InvariantCulture, $"{name}_sum{all} {Interlocked.Read(ref _nanoseconds) / NanosecondsPerSecond}\n");
        text.Append(CultureInfo.InvariantCulture, $"{name}_count{all} {count}\n");
    }
}
