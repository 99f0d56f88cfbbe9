using System.Collections.Immutable;
using System.Diagnostics;

namespace Regatta.Benchmarks.Load;

/// <summary>CPU time and resident memory of some processes.</summary>
internal readonly record struct ServerUsage(TimeSpan Cpu, long MemoryBytes)
{
    /// <exception cref="ArgumentException">One of them does not run; the message names it.</exception>
    public static ServerUsage Of(ImmutableArray<int> pids)
    {
        ServerUsage sum = default;
        foreach (int pid in pids)
        {
            using Process process = Process.GetProcessById(pid);
            sum = new ServerUsage(sum.Cpu + process.TotalProcessorTime, sum.MemoryBytes + process.WorkingSet64);
        }

        return sum;
    }
}
