using System.Globalization;
using System.Runtime.InteropServices;

namespace Regatta.Benchmarks.Load;

/// <summary>What Linux reports about a process.</summary>
internal static partial class ProcessStatus
{
    /// <param name="field">Of <c>/proc/PID/status</c>, such as <c>VmHWM</c>.</param>
    /// <exception cref="IOException">The process has ended.</exception>
    public static double MiB(int pid, string field) => Read($"/proc/{pid}/status", field) / 1024.0;

    /// <summary>The bytes that the process has written to files on a disk. Files in memory, as on tmpfs, do not count.</summary>
    /// <exception cref="IOException">The process has ended.</exception>
    public static long WrittenBytes(int pid) => Read($"/proc/{pid}/io", "write_bytes");

    /// <summary>Of all threads, also those that have ended. <c>/proc</c> has this only in ticks of 10 ms.</summary>
    /// <exception cref="IOException">The process has ended.</exception>
    public static double CpuMs(int pid)
    {
        Span<long> time = stackalloc long[2];
        return GetCpuClock(pid, out int clock) == 0 && GetTime(clock, time) == 0
            ? (time[0] * 1e3) + (time[1] / 1e6)
            : throw new IOException($"process {pid} has ended");
    }

    /// <summary>The voluntary context switches so far, by thread.</summary>
    public static Dictionary<string, long> WakeUps(int pid)
    {
        Dictionary<string, long> counts = [];
        foreach (string thread in Directory.GetDirectories($"/proc/{pid}/task"))
        {
            try
            {
                counts[thread] = Read($"{thread}/status", "voluntary_ctxt_switches");
            }
            catch (IOException) when (!Directory.Exists(thread))
            {
                // The thread has just ended.
            }
        }

        return counts;
    }

    [LibraryImport("libc", EntryPoint = "clock_getcpuclockid")]
    private static partial int GetCpuClock(int pid, out int clock);

    [LibraryImport("libc", EntryPoint = "clock_gettime")]
    private static partial int GetTime(int clock, Span<long> time);

    private static long Read(string file, string field) =>
        File.ReadLines(file).FirstOrDefault(line => line.StartsWith(field + ':', StringComparison.Ordinal)) is { } match
            ? long.Parse(match.Split([' ', '\t'], StringSplitOptions.RemoveEmptyEntries)[1], CultureInfo.InvariantCulture)
            : throw new IOException($"{file} has no {field}");
}
