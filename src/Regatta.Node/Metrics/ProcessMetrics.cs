using System.Diagnostics;
using System.Diagnostics.Metrics;
using Regatta.Platform;

namespace Regatta.Node.Metrics;

/// <summary>The version and the resource usage of the process. The process_ metrics have the names of Prometheus' own clients.</summary>
internal static class ProcessMetrics
{
    // Read the start time only once: it is derived from the wall clock, so it would change whenever the clock is adjusted.
    private static readonly long StartTimeSeconds = Read(static process => new DateTimeOffset(process.StartTime).ToUnixTimeSeconds());

    public static void AddTo(Meter meter)
    {
        meter.CreateObservableGauge(
            "regatta_build_info",
            static () => new Measurement<int>(1, new("version", NodeTelemetry.Version), new("runtime", Environment.Version.ToString())),
            null,
            "Always 1. The labels have the versions of Regatta and .NET.");
        meter.CreateObservableCounter("process_cpu_seconds_total", static () => Environment.CpuUsage.TotalTime.TotalSeconds, null,
            "User and system CPU time of the process, in seconds.");
        meter.CreateObservableGauge(
            "process_open_fds", static () => Read(static process => process.HandleCount), null, "Open file descriptors of the process.");
        meter.CreateObservableGauge("process_max_fds", ThisProcess.GetMaxOpenFiles, null, "Limit of open file descriptors.");
        meter.CreateObservableGauge(
            "process_threads", static () => Read(static process => process.Threads.Count), null, "Threads of the process.");
        meter.CreateObservableGauge("process_virtual_memory_bytes", static () => Read(static process => process.VirtualMemorySize64), null,
            "Virtual memory of the process, in bytes. Most of it is only reserved.");
        meter.CreateObservableGauge(
            "process_resident_memory_bytes", static () => Environment.WorkingSet, null, "Resident memory of the process, in bytes.");
        meter.CreateObservableGauge(
            "process_start_time_seconds", static () => StartTimeSeconds, null,
            "Start time of the process, in seconds since the Unix epoch.");
        meter.CreateObservableCounter(
            "regatta_allocated_bytes_total", static () => GC.GetTotalAllocatedBytes(), null,
            "Bytes that the process has allocated on the managed heap.");
        meter.CreateObservableCounter(
            "regatta_work_items_total", static () => ThreadPool.CompletedWorkItemCount, null,
            "Work items run by the thread pool, including handoffs between threads and timers.");
        meter.CreateObservableGauge(
            "regatta_heap_bytes", static () => GC.GetTotalMemory(forceFullCollection: false), null, "Bytes in use on the managed heap.");
        meter.CreateObservableCounter("regatta_gc_pause_seconds_total", static () => GC.GetTotalPauseDuration().TotalSeconds, null,
            "Time for which garbage collections have paused the process, in seconds.");
    }

    private static long Read(Func<Process, long> selector)
    {
        using Process process = Process.GetCurrentProcess();
        return selector(process);
    }
}
