using Regatta.Benchmarks.Load;
using Regatta.Benchmarks.Sites;

namespace Regatta.Benchmarks.Sweep;

/// <summary>A counter of what a site has used so far. Its growth, divided by the number of calls, is the cost in a row.</summary>
/// <param name="IdleGrowth">The most that the counter of an idle site grows in one <see cref="Window"/>.</param>
internal sealed record Meter(string Unit, Func<Site, double> Read, double IdleGrowth)
{
    /// <summary>Of all nodes together.</summary>
    public static readonly Meter ProcessorTime =
        new("µs", static site => site.ServingPids.Sum(ProcessStatus.CpuMs) * 1000, IdleGrowth: 20_000);

    /// <summary>Of all nodes and this process, which is the client.</summary>
    public static readonly Meter ProcessorTimeWithClient =
        ProcessorTime with { Read = static site => ProcessorTime.Read(site) + (ProcessStatus.CpuMs(Environment.ProcessId) * 1000) };

    // Regatta decides once a second whether to flush a table and to compact its logs, so a site must be idle for longer than that.
    private const int IdleWindows = 4;
    private const int MaxWindows = 400;

    private static readonly TimeSpan Window = TimeSpan.FromMilliseconds(300);

    /// <summary>What one node writes to its disk, as a multiple of the bytes that a call puts.</summary>
    public static Meter WrittenBytes(int bytesPerCall) =>
        new("bytes per byte", site => site.Pids.Average(ProcessStatus.WrittenBytes) / bytesPerCall, IdleGrowth: 65_536.0 / bytesPerCall);

    /// <summary>Waits for the end of background work such as compactions, so that it counts for the calls that caused it.</summary>
    /// <exception cref="TimeoutException">The site is still busy after two minutes.</exception>
    public async Task WaitUntilIdleAsync(Site site)
    {
        for (int window = 0, idle = 0; idle < IdleWindows; window++)
        {
            if (window == MaxWindows)
                throw new TimeoutException($"the site is still busy {(MaxWindows * Window).TotalSeconds} s after the last call");
            double before = Read(site);
            await Task.Delay(Window, TimeProvider.System);
            idle = Read(site) - before <= IdleGrowth ? idle + 1 : 0;
        }
    }
}
