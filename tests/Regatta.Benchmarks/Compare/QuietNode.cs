using System.Diagnostics;
using Regatta.Benchmarks.Load;

namespace Regatta.Benchmarks.Compare;

internal enum QuietMetric
{
    MiBAtStart,
    MiBAfterPuts,
    CpuMsPerPut,
    IdleCpuMsPerSecond,
    IdleWakeUpsPerSecond,
}

/// <summary>The samples of one process on a quiet day. Not thread-safe.</summary>
internal sealed class QuietNode(int pid)
{
    private readonly List<(QuietMetric Metric, double Value)> _samples = [];
    private (long Time, double CpuMs, Dictionary<string, long> WakeUps) _windowStart;

    private double CpuMs => ProcessStatus.CpuMs(pid) - _windowStart.CpuMs;

    public IEnumerable<double> Samples(QuietMetric metric) =>
        _samples.Where(sample => sample.Metric == metric).Select(static sample => sample.Value);

    public void SampleMemory(QuietMetric metric) => _samples.Add((metric, ProcessStatus.MiB(pid, "VmRSS")));

    public void BeginWindow() => _windowStart = (Stopwatch.GetTimestamp(), ProcessStatus.CpuMs(pid), ProcessStatus.WakeUps(pid));

    public void EndPutWindow(int puts) => _samples.Add((QuietMetric.CpuMsPerPut, CpuMs / puts));

    /// <summary>The wake-ups of threads that have ended in the window are not counted.</summary>
    public void EndIdleWindow()
    {
        double seconds = Stopwatch.GetElapsedTime(_windowStart.Time).TotalSeconds;
        long wakeUps = ProcessStatus.WakeUps(pid).Sum(thread => thread.Value - _windowStart.WakeUps.GetValueOrDefault(thread.Key));
        _samples.Add((QuietMetric.IdleCpuMsPerSecond, CpuMs / seconds));
        _samples.Add((QuietMetric.IdleWakeUpsPerSecond, wakeUps / seconds));
    }
}
